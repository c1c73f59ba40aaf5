#!/bin/sh
# Stands in for kubectl. The folder $POD holds the pod's files, and $IMAGE is its fencepost command.
set -eu
case $1 in --namespace=*) shift ;; esac
echo "$*" >>"$POD/calls"
replacements="s#^fencepost\$#$IMAGE#; s#/upload#$POD#; s#^127.0.0.1\$#&:$FENCEPOST_PORT#"
case $* in
  exec*)
    while [ "$1" != -- ]; do shift; done
    shift
    for word; do
      shift
      set -- "$@" "$(printf '%s\n' "$word" | sed "$replacements")"
    done
    FENCEPOST_DATA=$POD/data exec "$@" ;;
  auth*) echo "$ALLOWED" ;;
  *secret* | *configmap* | apply*) [ "$ALLOWED" = yes ] ;;
  *FENCEPOST_PEERS*) echo 1=127.0.0.1:17379 ;;
  *eplicas\}) echo "${REPLICAS:-1}" ;;
  *' -f -'*) cat >/dev/null ;;
  # A new pod has a new volume.
  wait*) rm -rf "$POD/data" ;;
esac
