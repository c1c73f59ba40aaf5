#!/bin/bash
# images.sh CHECKOUT ARCHIVE OLD_BUILD writes images.tar, with a pause image and two of Fencepost.
# The stage `docker` builds the real image. These have its launcher and variables, but only the few
# programs that the pods use, because the guest would take minutes to unpack more.
set -euo pipefail
checkout=$1 archive=$2 old_build=$3
mkdir -p images/blobs/sha256 pause {new,old}/opt/fencepost new/{tmp,usr/local/bin}

# Moves a file into the image, and prints the fields that refer to it.
blob() {
  local hash
  hash=$(sha256sum < "$1" | cut -c -64)
  printf '"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s' \
    "$2" "$hash" "$(stat -c %s "$1")"
  mv "$1" "images/blobs/sha256/$hash"
}

layer() { tar -C "$1" -cf layer . && echo "{$(blob layer layer.v1.tar)}"; }

# image NAME CONFIG LAYERS
image() {
  printf '{"architecture":"amd64","os":"linux","config":%s,"rootfs":{"type":"layers","diff_ids":[%s]}}' \
    "$2" "$(grep -o '"sha256:[^"]*"' <<< "$3" | paste -sd,)" > config
  printf '{"schemaVersion":2,"config":{%s},"layers":[%s]}' "$(blob config config.v1+json)" "$3" > manifest
  printf '{%s,"annotations":{"io.containerd.image.name":"registry.example.com/%s"}}\n' \
    "$(blob manifest manifest.v1+json)" "$1"
}

cp "$GUESTS_FOLDER/root/usr/bin/busybox" pause
programs=(/usr/bin/{sh,cat,cp,date,head,ls,mv,rm,sleep,sync} /opt/node/bin/node)
libraries=$(chroot "$GUESTS_FOLDER/slim" env LD_LIBRARY_PATH=/opt/node/lib ldd "${programs[@]}" | grep -oP '/\S+(?= \()' | sort -u)
for file in "${programs[@]}" $libraries /etc/{passwd,group,nsswitch.conf}; do
  chroot "$GUESTS_FOLDER/slim" cat "$file" | install -D /dev/stdin "new$file"
done
ln -s usr/bin new/bin
tar -C new/opt/fencepost --strip-components 1 -xf "$archive" \
  --exclude '*.ts' --exclude '*.[cm]ts' --exclude '*.md' --exclude '*.map'
sed -n '/^RUN printf/,/^  && install/p' "$checkout/deploy/Dockerfile" |
  sed 's/^RUN //; s#/usr/local/bin/fencepost#new&#; s#=node#=1000#; s# /data# new/data#' | sh
tar -C "$old_build" -c --exclude '*.ts' --exclude '*.[cm]ts' --exclude '*.md' --exclude '*.map' \
  bin dist node_modules package.json |
  tar -C old/opt/fencepost -x

variables=$(sed -n '/ AS test$/,/^FROM /d; s/^ENV //p' "$checkout/deploy/Dockerfile" |
  xargs printf ',"%s"')
config='{"Entrypoint":["fencepost"],"Cmd":["serve"],"User":"1000","WorkingDir":"/opt/fencepost",
  "Env":["PATH=/usr/local/bin:/usr/bin:/opt/node/bin"'$variables']}'
new=$(layer new)
manifests=$(
  image pause:1 '{"Entrypoint":["/busybox","sleep","9999999"],"User":"65535"}' "$(layer pause)"
  image "fencepost:$(node -p 'require("./new/opt/fencepost/package.json").version')" "$config" "$new"
  image fencepost:old "$config" "$new,$(layer old)"
)
echo '{"schemaVersion":2,"manifests":['"$(paste -sd, <<< "$manifests")"']}' > images/index.json
echo '{"imageLayoutVersion":"1.0.0"}' > images/oci-layout
tar -C images -cf images.tar blobs index.json oci-layout
rm -r images pause new old
