#!/bin/sh
# Replaces the data of all nodes with a backup. "fencepost cluster setup --restore" copies this
# script to the workstation's folder. It can be repeated after an interruption at any step.
#
#   sh restore-job/restore.sh [--yes]
#
# --yes answers all questions. Without it, and without a terminal, they count as refused.
# shellcheck disable=SC2029 # The workstation expands the arguments of ssh.
set -efu
cd "$(dirname "$0")/.."
# nodes has ID=HOST for each node, lowest ID first.
nodes='' job='' runtime='' program=''
# shellcheck source=/dev/null
. ./restore-job/plan.env
first=${nodes%% *}
untouched='This run has changed no data, and has stopped no node.'
# The exit code of "restore-node.sh check" if it has installed nothing.
refused=100

main() {
  case $* in '' | --yes) yes=$* ;; *) echo 'The only option is --yes.' >&2; exit 64 ;; esac
  outcome=$untouched
  trap 'echo "$outcome" >&2' EXIT
  trap 'exit 1' HUP INT TERM
  echo '1. Checking the machines and the backup.'
  check lost
  has_run=false
  for node in $nodes; do inspect "${node%=*}" "${node#*=}"; done
  if $has_run; then
    echo 'The backup has already been restored, so the nodes keep their data.' \
      'To restore it again, repeat "fencepost cluster setup --restore".'
  else
    replace_data
  fi
  # Once a node has started, it may have granted locks, which a second restore would lose.
  for node in $nodes; do on "$node" restore-node.sh record "$job"; done
  touch restore-job/restored
  outcome='The backup is restored, but not all nodes are running. Run the same command again.'
  echo '4. Starting the nodes.'
  for node in $nodes; do on "$node" install.sh "$yes"; done
  trap - EXIT
}

inspect() {
  case $2 in *:*) scp -rp "node-$1" "[$2]:" ;; *) scp -rp "node-$1" "$2:" ;; esac
  on "$1=$2" restore-node.sh inspect
  ssh "$2" cat "node-$1/state" < /dev/null > "restore-job/$1.state"
  if grep -qF "$job" "restore-job/$1.state"; then has_run=true; fi
}

replace_data() {
  check "data${yes:+-with-yes}"
  ssh "${first#*=}" tee "node-${first%=*}/replaces" < restore-job/replaces > /dev/null
  prepare_nodes
  outcome='The restore is incomplete, and nodes may be stopped. Run the same command again.'
  echo '2. Stopping the nodes, and moving their data aside.'
  for node in $nodes; do on "$node" restore-node.sh empty; done
  echo '3. Restoring the backup.'
  on "$first" restore-node.sh restore "$(grep -sx drill restore-job/kind)"
  check lost
}

# A node that passes its check also gets the folder's program and files. So if the operator declines
# on node 2, node 1 has already changed.
prepare_nodes() {
  changed=''
  for node in $nodes; do
    before=$outcome
    changed="${changed:+$changed, }node ${node%=*}"
    outcome=$(describe_changes)
    on "$node" restore-node.sh check "$yes" || {
      status=$?
      [ $status = $refused ] || exit $status
      outcome=$before
      exit 1
    }
  done
}

describe_changes() {
  cat << END
$untouched
But it may already have replaced the program, settings, certificates and secrets on $changed.
A running node reloads its certificates, and uses the rest after its next restart, so don't restart it yet.
To restore, fix the cause, and run the same command again. If you change this folder, first repeat
"fencepost cluster setup --restore". To keep the present data instead, run "fencepost cluster setup"
in a folder with the cluster's newest files, and then the commands that it prints.
END
}

# The program that wrote this job may not be on the PATH, but a colleague may have it only there.
check() {
  set -- cluster setup --restore-check "$1"
  if [ -x "$runtime" ] && [ -e "$program" ]; then "$runtime" "$program" "$@"; else fencepost "$@"; fi
}

on() { ssh -t "${1#*=}" sudo sh "node-${1%=*}/$2" ${3:+"$3"} ${4:+"$4"}; }

main "$@"
