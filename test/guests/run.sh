#!/bin/bash
# npm run guests -- [stage...] [options of vitest]. See "Real guests" in test/README.md.
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() { echo "guests: $*" >&2; exit 2; }

files=()
while [[ $# -gt 0 && $1 != -* ]]; do
  files+=("test/guests/$1.guest.ts")
  # shellcheck disable=SC2046
  [ -e "${files[-1]}" ] ||
    fail "unknown stage '$1'; choose from:" $(basename -s .guest.ts test/guests/*.guest.ts)
  shift
done

[ "$(uname -sm)" = 'Linux x86_64' ] || fail 'the guests need Linux on x86-64'
[ "$(id -u)" = 0 ] || fail 'run this as root, because it creates namespaces and mounts'
[ -c /dev/net/tun ] || fail '/dev/net/tun is missing; run "modprobe tun"'
for need in debootstrap micromamba openssl curl git mkfs.ext4:e2fsprogs ip:iproute2 \
  ssh:openssh-client {flock,taskset,unshare}:util-linux; do
  command -v "${need%:*}" > /dev/null || fail "${need%:*} is missing; install ${need#*:}"
done

GUESTS_FOLDER=$(realpath -m "${GUESTS_FOLDER:-${TMPDIR:-/tmp}/fencepost-guests}")
mkdir -p "$GUESTS_FOLDER"
[ -O "$GUESTS_FOLDER" ] || fail "$GUESTS_FOLDER belongs to another user; set GUESTS_FOLDER"
[[ -e $GUESTS_FOLDER/lock || -z $(ls -A "$GUESTS_FOLDER") ]] ||
  fail "$GUESTS_FOLDER contains other files; set GUESTS_FOLDER to an empty folder"
env -C "$GUESTS_FOLDER" bash "$PWD/test/guests/build.sh" || fail 'the build failed; see its log'
# This build downloads packages, which the stages can't do.
node -e "import('./test/harness/release-build.ts').then((it) => it.buildRelease(it.lastRelease))"

GUESTS_RUN=$(mktemp -d "$GUESTS_FOLDER/run-XXXX")
export GUESTS_FOLDER GUESTS_RUN
trap 'rm -rf "$GUESTS_RUN"' EXIT
echo "guests: process $$ keeps its files in $GUESTS_RUN"
npm pack --ignore-scripts --silent --pack-destination "$GUESTS_RUN" > /dev/null
cat > "$GUESTS_RUN/ssh.conf" <<END
User root
IdentityFile $GUESTS_FOLDER/key
IdentitiesOnly yes
BatchMode yes
StrictHostKeyChecking no
UserKnownHostsFile /dev/null
LogLevel ERROR
ConnectTimeout 30
ControlMaster auto
ControlPath $GUESTS_RUN/ssh-%h-%r
ControlPersist yes
END

install /dev/stdin "$GUESTS_RUN/enter" <<END
#!/bin/sh
export GUESTS_FOLDER='$GUESTS_FOLDER' GUESTS_RUN='$GUESTS_RUN' GUESTS_KEEP=1
exec nsenter --target "\$(pgrep -P "\$(pgrep -P $$)")" --net --pid --mount --wd=. "\$@"
END

# The network has no route out. When this shell ends, the kernel ends all processes of the run.
# shellcheck disable=SC2016
setpriv --pdeathsig KILL unshare --net --pid --kill-child --mount-proc bash -ec '
  trap "exit 130" INT
  unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  ip link set lo up
  ip link add br0 address 52:54:00:00:00:fe type bridge
  ip address add 10.0.0.254/24 dev br0
  ip link set br0 up
  node_modules/.bin/vitest run --config test/guests/vitest.config.ts "$@" &
  if [ -n "$GUESTS_KEEP" ]; then sleep infinity & fi
  wait $!' guests "${files[@]}" "$@"
