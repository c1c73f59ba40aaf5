# The tools of site.ts: sh site-tools.sh TOOL ARGUMENT... In ssh, MACHINE is the machine's folder.
# The tools split words and expand patterns on purpose.
# shellcheck shell=sh disable=SC2044,SC2046,SC2086,SC2254
set -e

find_machine() {
  MACHINE=$(realpath -qe "$SITE/hosts/$1") || { echo "$1: no route to host" >&2; exit 255; }
}

relocate() { sed -E -e "s#/(etc|opt|var|usr/local/bin)\b#$MACHINE&#g; s#/usr/bin/node#$NODE#g" "$@"; }

stop() {
  [ ! -e "$MACHINE/pid" ] || kill "-$1" "$(cat "$MACHINE/pid")" || true
  while [ -e "$MACHINE/pid" ]; do sleep 0.1; done
}

start() {
  [ ! -e "$MACHINE/pid" ] || return 0
  command=$(sed -n 's/^ExecStart=//p' "$MACHINE/etc/systemd/system/fencepost.service" | relocate)
  variables=$(cat "$MACHINE/etc/fencepost.env")
  mkdir -p "$MACHINE/var/lib/fencepost"
  # cat ends once the file with the process ID exists.
  { (
    env $variables $command >&2 &
    echo $! > "$MACHINE/pid"
    exec >&2
    wait $! || true
    rm "$MACHINE/pid"
  ) 2>> "$MACHINE/log" & } | cat
}

tool=$1
shift
case $tool in
  ssh)
    [ "$1" != -t ] || shift
    find_machine "$1"
    shift
    cd "$MACHINE/home"
    unset $(env | grep -o '^FENCEPOST_[A-Z_]*')
    MACHINE=$MACHINE HOME=$PWD sh -c "$(printf '%s\n' "$*" | relocate)"
    # The connection breaks after a command that matches this pattern.
    case $* in $BREAK_AFTER) echo 'broken pipe' >&2; exit 255 ;; esac ;;
  scp)
    case $1 in -*) shift ;; esac
    for target; do :; done
    find_machine "${target%:}"
    while [ $# -gt 1 ]; do
      source=$(echo "$1" | sed -E "s#^(.*):#$SITE/hosts/\1/home/#")
      cp -rp "$source" "$MACHINE/home"
      for file in $(find "$MACHINE/home/${source##*/}" -name '*.sh' -o -name '*.conf'); do
        relocate -i "$file"
      done
      shift
    done ;;
  npm)
    [ -n "$MACHINE" ] || exit 0
    [ "$1" != root ] || exec echo "$MACHINE/npm"
    for archive; do :; done
    build=$(realpath -e "$(cat "$archive")")
    rm -rf "$MACHINE/npm"
    mkdir -p "$MACHINE/npm/fencepost"
    ln -s "$build/bin" "${0%/*}/../../deploy" "$MACHINE/npm/fencepost" ;;
  systemctl)
    case $* in
      is-active*) [ -e "$MACHINE/pid" ] ;;
      start* | 'enable --now'*) start ;;
      stop* | 'disable --now'*) stop TERM ;;
      restart*) stop TERM; start ;;
      kill*) stop KILL ;;
    esac ;;
  journalctl) tail "$MACHINE/log" ;;
  sudo)
    # The workstation is the real machine.
    [ -n "$MACHINE" ] || exit 0
    [ "$1" != -u ] || shift 2
    exec "$@" ;;
  id) echo 0 ;;
esac
