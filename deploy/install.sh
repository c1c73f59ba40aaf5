#!/bin/sh
# Installs or updates one node, and waits until it is ready. Never touches /var/lib/fencepost.
# "fencepost cluster setup" writes this whole folder, so make your changes in the folder above it.
#
#   sudo sh install.sh [--no-start | --check] [--yes]
#
# --yes answers the installer's questions. Without it, and without a terminal, they count as refused.
set -efu
umask 022
unset NODE_OPTIONS
cd "$(dirname "$0")"
# http is this node's HTTP port, and others has those of the other nodes.
id='' address='' version='' archives='' files='' has_cluster='' http='' others=''
# shellcheck source=/dev/null
. ./node.env

etc=/etc/fencepost
variables=/etc/fencepost.env
# Holds the unpacked Linux archives. /opt/fencepost is a link to one of them, or to npm's folder.
releases=/opt/fencepost-releases
# The folder of the program that the node should run.
program=/opt/fencepost
command_link=/usr/local/bin/fencepost
member_file=/var/lib/fencepost-machine/member
# Exists from a change until the restart, so that a second run completes an interrupted one.
# Contains the HTTP port of the running process.
outdated=$etc/.needs-restart
override='To install anyway, which can stop all locking, first run "sudo systemctl stop fencepost".'

main() {
  read_options "$@"
  check_machine
  if uses_npm; then check_npm; else unpack; fi
  check_edits
  check_folder
  previous=$(readlink -f /opt/fencepost || true)
  [ "$mode" != --check ] || return 0
  old_port=$(grep -s . $outdated || installed_port)
  was_ready=false
  if is_ready "$http"; then was_ready=true; fi
  if [ "$mode" = --no-start ]; then
    if needs_restart && is_running; then mark_outdated; fi
    has_program || install_program
    install_files
    say 'installed, but not started'
    return
  fi
  if needs_restart; then
    check_majority
    mark_outdated
    # npm can take a minute, in which another node may fail.
    has_program || { install_program; check_majority; }
  fi
  install_files
  systemctl enable --quiet fencepost
  if [ -e $outdated ] || ! is_running; then
    say starting
    systemctl restart fencepost
    rm -f $outdated
  fi
  wait_until_ready
  remove_old_releases
}

read_options() {
  mode='' yes=false
  for option; do
    case $mode:$option in
      :--no-start | :--check) mode=$option ;;
      *:--yes) yes=true ;;
      *) fail 'the options are --yes, and either --no-start or --check' ;;
    esac
  done
}

check_machine() {
  [ "$(id -u)" = 0 ] || fail 'run the installer with sudo'
  need curl systemctl
  [ -L /opt/fencepost ] || [ ! -e /opt/fencepost ] || fail 'move /opt/fencepost aside first'
}

check_npm() {
  archive=fencepost.tgz node=/usr/bin/node
  { command -v npm > /dev/null &&
    $node -e 'process.exit(+(parseInt(process.versions.node) < 26))' 2> /dev/null; } ||
    fail "the npm archive needs npm, and Node.js 26 or newer at $node." \
      "Install them, or $(archive_advice)."
}

# Tries the new program before anything depends on it.
unpack() {
  archive=fencepost-linux-$(architecture).tar.gz
  case " $archives " in
    *" $archive "*) ;;
    *) fail "no archive is for this machine's processor; $(archive_advice)" ;;
  esac
  if ! has_program || ! is_executable $program || ! is_complete $program; then
    need tar gzip
    mkdir -p $releases
    program=$(mktemp -d "$releases/$version-XXXXXX")
    trap discard_unused_program EXIT
    trap 'exit 1' HUP INT TERM
    { tar -xzof "$archive" -C "$program" --strip-components 1 && is_complete "$program"; } ||
      fail "can't unpack $archive; check the workstation's archive, and the free space here"
    chmod -R u=rwX,go=rX "$program"
  fi
  case $("$program/runtime/node" --version 2>&1) in *libatomic*)
    fail 'libatomic is missing; install it first (Debian: libatomic1, RHEL: libatomic)'
  esac
  # --version doesn't load the native code of LevelDB.
  actual=$("$program/bin/fencepost" --version &&
    "$program/runtime/node" "$program/node_modules/level") ||
    fail "the program doesn't run on this machine; see docs/operate/install.md for what it needs"
  [ "$actual" = "$version" ] || fail "the archive contains version $actual; $(archive_advice)"
  node=$program/runtime/node
}

# A file that was edited on this machine may be newer than the workstation's.
check_edits() {
  for file in $files; do
    case $file in */node.crt | */users.acl) continue ;; esac
    [ -e "/etc/$file" ] || continue
    sum=$(checksum "/etc/$file")
    [ "$sum" = "$(checksum "$file")" ] || grep -qsxF "$sum" $etc/.installed ||
      fail "/etc/$file differs from the workstation's $file, and no installer wrote it." \
        'Copy it to the workstation to keep it, or delete it here.'
  done
}

check_folder() {
  [ "$mode" != --no-start ] || set -- --no-start
  if $yes; then set -- "$@" --yes; fi
  uses_npm || set -- "$@" --bundled
  has_program || set -- "$@" --new-program "$version"
  if is_running; then set -- "$@" --running; fi
  for file in $files; do set -- "$@" "$file"; done
  "$node" check.mjs --etc /etc --program /opt/fencepost --id "$id" --address "$address" "$@"
}

# A running node reloads its certificates, and gets its users and members from its cluster.
needs_restart() {
  for file in $files; do
    case $file in *.crt | *.key | */users.acl) continue ;; esac
    if $was_ready && [ "$(checksum "$file")" = "$(checksum "/etc/$file")" ]; then continue; fi
    cmp -s "$file" "/etc/$file" || return 0
  done
  [ -e $outdated ] || ! has_program
}

# Needs three passes in a row, because a node takes a moment to notice that another has failed.
check_majority() {
  passes=0
  for _ in 1 2 3 4 5 6 7 8 9 10; do
    is_running || return 0
    reason=$(reason_to_stay)
    if [ -z "$reason" ]; then passes=$((passes + 1)); else passes=0 refusal=$reason; fi
    [ $passes -lt 3 ] || return 0
    sleep 1
  done
  fail "not restarting: $refusal. Fix that first; to replace a bad certificate, run every installer" \
    "with --no-start. $override"
}

reason_to_stay() {
  reply=$(get "$http/stopz")
  case $reply in
    ok) ;;
    '[-]majority'*) problem_in "$reply" ;;
    # The node is frozen, or gives no usable answer.
    *) for other in $others; do
      is_ready "$other" || echo "$other is unreachable or not ready"
    done ;;
  esac
}

install_program() {
  say 'installing the program'
  if uses_npm; then
    # npm refuses to replace a command that it didn't install.
    [ "$(readlink $command_link)" != /opt/fencepost/bin/fencepost ] || rm $command_link
    npm install --global --offline --loglevel=error ./fencepost.tgz > /dev/null
    program=$(npm root --global)/fencepost
  fi
  sync
  ln -sfn "$program" /opt/fencepost
  cp /opt/fencepost/deploy/fencepost.service /etc/systemd/system/
  systemctl daemon-reload
  sync
  sha256sum < "$archive" > /opt/fencepost/archive.sha256
}

discard_unused_program() {
  is_same "$program" /opt/fencepost || rm -rf "$program"
  rmdir $releases 2> /dev/null || true
}

# The previous release stays, because a job of "fencepost run" may still use it. A repair
# deletes nothing: it finds the same archive installed, or an installation that didn't finish.
remove_old_releases() {
  [ -d $releases ] && [ -s "$previous/archive.sha256" ] &&
    ! cmp -s "$previous/archive.sha256" /opt/fencepost/archive.sha256 || return 0
  find $releases/ -maxdepth 1 | grep -E '/[0-9.]+-[[:alnum:]]{6}$' | while read -r old; do
    is_same "$old" /opt/fencepost || is_same "$old" "$previous" || rm -rf "$old"
  done
}

install_files() {
  id fencepost > /dev/null 2>&1 || useradd --system -U --shell /usr/sbin/nologin fencepost
  # A script of the operator stays.
  if ! uses_npm && { [ -L $command_link ] || [ ! -e $command_link ]; }; then
    mkdir -p ${command_link%/*}
    ln -sfn /opt/fencepost/bin/fencepost $command_link
  fi
  mkdir -p $etc
  tail -n 1 revisions | replace $etc/.revision
  for file in $files; do
    sum=$(checksum "$file")
    grep -qsxF "$sum" $etc/.installed || (umask 077; echo "$sum" >> $etc/.installed)
    cmp -s "$file" "/etc/$file" || replace "/etc/$file" < "$file"
  done
  {
    grep -svE '^FENCEPOST_(CONFIG|NODE_ID|HOST|PEER_HOST|MEMBER_FILE)=' $variables || true
    printf 'FENCEPOST_%s\n' CONFIG=$etc/fencepost.conf NODE_ID="$id" \
      HOST="$address" PEER_HOST="$address" MEMBER_FILE=$member_file
  } | replace $variables
  # A lost machine's replacement hasn't created this file itself.
  if $has_cluster || [ -e /var/lib/fencepost/identity ] || [ -e /var/lib/fencepost.old/identity ]; then
    mkdir -p ${member_file%/*}
    touch $member_file
  fi
  sync
}

wait_until_ready() {
  waiting=0 outside=0 printed=
  start=$(date +%s)
  until reply=$(get "$http/readyz") && [ "$reply" = ok ]; do
    problem=$(problem_in "$reply")
    seconds=$(($(date +%s) - start))
    # A node can't become ready before a majority is running, or before it is a member.
    case $was_ready$reply in 'false[-]cluster'* | 'false[-]leaders'*)
      waiting=$((waiting + 1))
      case $reply in '[-]cluster'*) outside=$((outside + 1)) ;; esac
      if [ $outside -gt 10 ] || { [ $waiting -gt 3 ] && ! is_any_other_ready; }; then
        say "running, but not ready yet: $problem"
        return
      fi
    esac
    if ! is_running || [ $seconds -gt 300 ]; then
      journalctl --unit fencepost --lines 10 --no-pager >&2 || true
      fail "not ready: ${problem:-see the log above}. Fix this node before you change another."
    fi
    # Problems are normal in the first ten seconds.
    if [ $seconds -gt 10 ] && [ "$problem" != "$printed" ]; then
      say "not ready yet: ${problem:-no reply}" >&2
      printed=$problem
    fi
    sleep 1
  done
  say ready
}

replace() {
  (umask 027; cat > "$1.new")
  chown root:fencepost "$1.new"
  sync "$1.new"
  mv "$1.new" "$1"
}

# While http-port changes, a node has the old port until its restart.
get() {
  old=${1%:*}:${old_port:-${http##*:}}/${1##*/}
  get_at "$1" || [ "$old" = "$1" ] || get_at "$old" || true
}

archive_advice() {
  echo "put fencepost-$version-linux-$(architecture).tar.gz into the workstation's folder," \
    'and run "fencepost cluster setup" again'
}

installed_port() {
  grep -asi '^[[:space:]]*http-port' $etc/fencepost.conf | tail -n 1 | tr -cd 0-9
}

# These requests contain no secret, and must also work with an expired certificate.
# 35 means that the port has no TLS.
get_at() { fetch "https://$1" || { [ $? = 35 ] && fetch "http://$1"; }; }
fetch() { curl --silent --insecure --globoff --noproxy '*' --max-time 3 "$1"; }
is_ready() { [ "$(get "$1/readyz")" = ok ]; }
is_any_other_ready() { for other in $others; do is_ready "$other" && return; done; false; }
is_running() { systemctl is-active --quiet fencepost; }
has_program() { sha256sum < "$archive" | cmp -s - "$program/archive.sha256"; }
is_complete() { (cd "$1" && sha256sum -c SHA256SUMS > /dev/null); }
is_executable() { [ -x "$1/bin/fencepost" ] && [ -x "$1/runtime/node" ]; }
is_same() { [ "$(readlink -f "$1")" = "$(readlink -f "$2")" ]; }
uses_npm() { [ "$archives" = fencepost.tgz ]; }
architecture() { uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/'; }
need() { for tool; do command -v "$tool" > /dev/null || fail "$tool is missing; install it first"; done; }
mark_outdated() { mkdir -p $etc; echo "$old_port" > $outdated; }
problem_in() { printf '%s\n' "$1" | sed -n 's/^\[-\][a-z]* failed: //p' | head -n 1; }
checksum() { grep -asv '^peers ' "$1" | sha256sum; }
say() { echo "node $id: $*"; }
fail() { say "$@" >&2; exit 1; }

main "$@"
