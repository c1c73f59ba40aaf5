#!/bin/sh
# Replaces the data of all nodes with a backup. "fencepost cluster setup --restore" copies this
# script to the workstation's folder. It can be repeated after an interruption at any step.
set -efu
cd "$(dirname "$0")/.."
# Sets nodes (ID=HOST, lowest ID first) and former (the HTTP ports of replaced machines).
. ./restore-job/plan.env

first=${nodes%% *}
# No node starts before this file exists, so until then every step can be repeated. Afterwards, the
# nodes may have granted locks, which a second restore would lose.
restored=restore-job/restored

main() {
  trap 'echo "$outcome" >&2' EXIT
  trap 'exit 1' HUP INT TERM
  if [ -e $restored ]; then
    echo 'The backup has already been restored, so the nodes keep their data.'
  else
    replace_data
  fi
  outcome='The backup is restored, but not all nodes are running. Run the same command again.'
  echo '4. Starting the nodes.'
  for node in $nodes; do on "$node" install.sh; done
  trap - EXIT
}

replace_data() {
  outcome='Nothing is restored, and this run has stopped no node. Fix the problem, and run it again.'
  echo '1. Checking the machines and the backup.'
  check_former_machines
  for node in $nodes; do
    case $node in *:*) home="[${node#*=}]:" ;; *) home=${node#*=}: ;; esac
    scp -rp "node-${node%=*}" "$home"
    on "$node" restore-node.sh check
  done
  outcome='The restore is incomplete, and nodes may be stopped. Run the same command again.'
  echo '2. Stopping the nodes, and moving their data aside.'
  for node in $nodes; do on "$node" restore-node.sh empty; done
  echo '3. Restoring the backup.'
  on "$first" restore-node.sh restore
  check_former_machines
  touch $restored
  sync
}

# Machines that only seem to be lost could keep granting the same locks.
check_former_machines() {
  for http in $former; do
    for scheme in https http; do
      reply=$(curl --silent --insecure --globoff --noproxy '*' --max-time 3 "$scheme://$http/readyz") ||
        continue
      case $reply in ok | '['[-+]']'*)
        echo "An old node is still running at ${http%:*}." \
          'Run "sudo systemctl disable --now fencepost" on that machine.' >&2
        exit 1
      esac
    done
  done
}

on() { ssh -t "${1#*=}" sudo sh "node-${1%=*}/$2" ${3:+"$3"}; }

main
