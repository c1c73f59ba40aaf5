#!/bin/sh
# One step of restore.sh on one machine. Don't run it yourself: the steps need that script's order.
set -efu
umask 077
cd "$(dirname "$0")"
# Only the first node has the last four.
id='' http='' is_first=false wait='' aclfile='' tokens_above=''
# shellcheck source=/dev/null
. ./node.env

data=/var/lib/fencepost

main() {
  case $* in
    inspect | check | 'check --yes' | empty | restore | 'restore drill' | 'record '*) "$@" ;;
    *) fail 'run the commands that "fencepost cluster setup --restore" prints' ;;
  esac
}

# Leaves out the data of an interrupted restore, unless a node has run on it.
inspect() {
  grep -s . $data-machine/restores > state || true
  [ ! -e $data/identity ] || cmp -s $data/identity $data-machine/restored-identity ||
    echo "identity $(base64 -w 0 $data/identity)" >> state
  for scheme in https http; do
    ! curl -fgks --noproxy '*' --max-time 5 -o /dev/null "$scheme://$http/readyz" || echo ready >> state
  done
  chown "$(stat -c %u .)" state
}

# The trial also shows that the clock is plausible.
check() {
  # restore.sh takes this exit code to mean that the node is unchanged.
  (sh install.sh --check "$@" && check_room) || exit 100
  # The operator has already answered the installer's questions.
  sh install.sh --no-start --yes
  $is_first || return 0
  rm -rf $data.trial
  restore_to $data.trial --wait 0 --replaces="$(cat replaces)" > /dev/null
  rm -r $data.trial
  say 'the backup can be restored'
}

check_room() {
  [ -d $data ] && [ "$(stat -Lc %d $data)" != "$(stat -Lc %d ${data%/*})" ] || return 0
  [ "$(du -sk $data/ | cut -f 1)" -lt "$(df -Pk ${data%/*} | awk 'END { print $4 }')" ] ||
    fail "${data%/*} has no room for the old data; free some space there"
}

# The folder itself stays, because it may be a mount point or a link.
empty() {
  systemctl disable --now --quiet fencepost
  mkdir -p $data $data-machine
  touch $data-machine/member
  [ -n "$(contents)" ] || { say 'stopped, and has no data'; return; }
  aside=$data.old number=1
  while [ -e $aside ]; do number=$((number + 1)); aside=$data.old-$number; done
  # Hard links need no space, but can't lead to another file system.
  copy_data -al 2> /dev/null || copy_data -a ||
    fail "can't keep the old data; move the contents of $data elsewhere yourself"
  mv $data.incomplete $aside
  sync
  contents -exec rm -r {} +
  sync
  say "stopped; its data is now in $aside"
}

# A drill records no predecessor, so that it can never stop the cluster that is still working.
restore() {
  case $* in drill) set -- ;; *) set -- --replaces="$(cat replaces)" ;; esac
  restore_to $data ${wait:+--wait "$wait"} "$@"
  chown -R fencepost: $data/
  cp $data/identity $data-machine/restored-identity
  sync
}

record() {
  mkdir -p $data-machine
  echo "$1" >> $data-machine/restores
  rm -f restore.backup
  sync
}

restore_to() {
  program=/opt/fencepost/bin/fencepost
  # The npm archive has no launcher.
  [ -e $program ] || program="/usr/bin/node $program.js"
  $program restore restore.backup --node-id "$id" \
    --config /etc/fencepost/fencepost.conf ${aclfile:+--aclfile "$aclfile"} \
    ${tokens_above:+--tokens-above "$tokens_above"} --data "$@"
}

copy_data() { rm -rf $data.incomplete && cp "$1" $data/. $data.incomplete; }
contents() { find $data/ -mindepth 1 -maxdepth 1 ! -name lost+found "$@"; }
say() { echo "node $id: $*"; }
fail() { say "$@" >&2; exit 1; }

main "$@"
