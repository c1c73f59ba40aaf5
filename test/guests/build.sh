#!/bin/bash
# Builds the guests' disk and tools in the current folder.
set -euo pipefail
umask 022
checkout=$(dirname "$0")/../..

main() {
  # Another run may be building in the same folder.
  exec 9> lock
  flock 9
  cmp -s {"$checkout",packages}/package-lock.json || rm -f packages.done
  for step in tools debian kernel disk packages mirror; do
    [ ! -e "$step.done" ] || continue
    echo "guests: building $step, see $PWD/$step.log"
    "$step" > "$step.log" 2>&1
    touch "$step.done"
  done
}

tools() {
  rm -rf node kube
  micromamba create -qy -p "$PWD/node" -c conda-forge nodejs=26
  micromamba create -qy -p "$PWD/kube" -c conda-forge kubernetes-{server,node,client,helm} coredns
}

# `root` becomes the guests' disk, and `slim` stands in for the image node:26-slim.
debian() {
  rm -rf root slim
  # Uses this machine's mirror if it has one, and otherwise the default of debootstrap.
  # shellcheck disable=SC2016,SC2046
  unshare --mount debootstrap --variant=minbase trixie root \
    $(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sort -u | sed -n 1p)
  in_root apt-get clean
  cp -a root slim
  chroot slim useradd --create-home --uid 1000 node
  rm -rf slim/{var/lib/apt/lists,var/cache/apt,usr/share/{doc,man,locale,zoneinfo},usr/lib/*/gconv}
  # Keeps the packages from starting their daemons on this machine.
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin root/usr/sbin/policy-rc.d
  in_root apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
    systemd-sysv udev dbus kmod openssh-server sudo iproute2 iptables nftables conntrack procps \
    curl libatomic1 openssl xfsprogs e2fsprogs zstd busybox-static redis-server etcd-server \
    docker.io docker-cli docker-buildx docker-compose containerd containernetworking-plugins
  in_root apt-get clean
}

kernel() {
  # shellcheck disable=SC2016
  in_root sh -ec 'cd /tmp
    apt-get download user-mode-linux
    dpkg -x user-mode-linux*.deb .
    cp usr/bin/linux.uml /usr/bin
    cp -a usr/lib/uml/modules /usr/lib
    depmod "$(ls usr/lib/uml/modules)"'
  rm -rf root/tmp/*
}

disk() {
  add_node root
  add_node slim
  cp kube/bin/{kubelet,kube-proxy} root/usr/local/bin
  [ -e key ] || ssh-keygen -q -t ed25519 -N '' -C guests -f key
  install -D key.pub root/root/.ssh/authorized_keys
  in_root bash -e <<'END'
usermod --password '*' root
echo 'UsePAM no' > /etc/ssh/sshd_config.d/guests.conf
echo 'nameserver 127.0.0.1' > /etc/resolv.conf
echo '127.0.0.1 localhost guest' > /etc/hosts
echo guest > /etc/hostname
for name in iptables ip6tables; do update-alternatives --set $name /usr/sbin/$name-legacy; done
systemctl disable docker docker.socket containerd etcd redis-server
systemctl mask {apt-daily,apt-daily-upgrade,dpkg-db-backup,e2scrub_all,fstrim}.timer \
  e2scrub_reap getty.target ldconfig
mkdir -p /etc/systemd/system.conf.d
printf '[Manager]\nDefaultTimeoutStartSec=600\n' > /etc/systemd/system.conf.d/guests.conf
# The kernel's command line sets GUEST_ADDRESS.
cat > /etc/systemd/system/address.service <<'UNIT'
[Unit]
Before=network.target network-online.target
[Service]
Type=oneshot
ExecStart=ip address add ${GUEST_ADDRESS}/24 dev eth0
ExecStart=ip link set eth0 up
ExecStart=ip route add default via 10.0.0.254
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable address
END
  rm -f base.img
  mkfs.ext4 -q -E lazy_itable_init=0 -d root base.img 16G
}

# The stages reach no registry, so `npm ci` in the Dockerfile needs a cache in root's home folder.
packages() {
  mkdir -p packages/root
  cp "$checkout"/{package.json,package-lock.json,.npmrc} packages
  (cd packages && npm ci --ignore-scripts --cache root/.npm)
  rm -r packages/node_modules
  printf 'offline=true\nregistry=%s\n' "$(npm config get registry)" > packages/root/.npmrc
}

# The test image installs redis-tools. These files give `slim` a source of packages on its own disk.
mirror() {
  rm -rf mirror downloader
  cp -a slim downloader
  TMPDIR=/tmp chroot downloader sh -ec 'apt-get update
    apt-get install -y --no-install-recommends --download-only redis-tools'
  mkdir -p mirror/{etc/apt,srv/debs}
  for deb in downloader/var/cache/apt/archives/*.deb; do
    name=$(dpkg-deb --field "$deb" Package).deb
    cp "$deb" "mirror/srv/debs/$name"
    dpkg-deb --field "$deb"
    printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' \
      "$name" "$(stat -c %s "$deb")" "$(sha256sum < "$deb")"
  done > mirror/srv/debs/Packages
  echo 'deb [trusted=yes] file:/srv/debs ./' > mirror/etc/apt/sources.list
  rm -r downloader
}

add_node() {
  mkdir -p "$1"/opt/node/{bin,etc}
  tar -C node -c --exclude '*.a' bin/{node,npm,npx} lib | tar -C "$1/opt/node" -x
  printf 'prefix=/usr\nupdate-notifier=false\n' > "$1/opt/node/etc/npmrc"
  ln -sf /opt/node/bin/{node,npm,npx} "$1/usr/bin"
}

in_root() {
  DEBIAN_FRONTEND=noninteractive TMPDIR=/tmp \
    unshare --pid --fork --mount-proc=root/proc chroot root "$@"
}

main
