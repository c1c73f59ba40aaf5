#!/bin/sh
# Replaces the data of a cluster in Kubernetes with a backup; see docs/operate/kubernetes.md.
set -eu

usage() {
  cat >&2 <<END
usage: sh $0 [-y] [-w SECONDS] [-n NAMESPACE] [-c CLAIM] STATEFULSET FILE
  -y  answer yes to every question; also --yes
  -w  wait this long for the old leases, and then grant all locks at once. Without -w, the
      restored cluster refuses each new lock for a minute, or for its time to live if longer.
  -n  the namespace, if it isn't the current one
  -c  read FILE from this volume claim, instead of from this machine. If the claim has a
      node's data, such as a snapshot of its volume, give . as FILE.
END
  exit 64
}

yes=false seconds='' namespace='' claim=''
while getopts yw:n:c:-: option; do
  # An empty value is usually an unset variable, and -n would then mean the current namespace.
  [ "$option" = y ] || [ -n "${OPTARG-}" ] || usage
  case $option in
    y) yes=true ;;
    -) [ "$OPTARG" = yes ] || usage; yes=true ;;
    w) seconds=$OPTARG ;;
    n) namespace=$OPTARG ;;
    c) claim=$OPTARG ;;
    *) usage ;;
  esac
done
shift $((OPTIND - 1))
[ $# = 2 ] || usage
name=$1 file=$2 pod=$1-restore
# Exists while a restore is incomplete, and holds the users. No release has a dot in its name.
record=$name.restore
case $seconds in *[!0-9]* | ??????????*) usage ;; esac
case $name$claim in '' | *[!a-z0-9.-]*) usage ;; esac

kube() { kubectl ${namespace:+"--namespace=$namespace"} "$@"; }
field() { kube get statefulset "$name" --show-managed-fields -o "jsonpath=$1"; }
delete_pod() { kube delete "pod/$pod" "pvc/$pod-data" --ignore-not-found --timeout 2m >/dev/null; }
in_pod() { kube exec "$pod" -c fencepost -- "$@"; }
upload() { kube exec -i "$pod" -c fencepost -- sh -c "cat > /upload/$1"; }
has_users() { grep -aq '^user ' "$users"; }
fail() { printf '%s\n' "$1" >&2 && exit 1; }

# A missing right would otherwise show only after the script has begun its changes.
need_right() {
  ! kube auth can-i "$@" 2>/dev/null | grep -q '^no' ||
    fail "Nothing has changed. The restore needs a role that may $1 $2; add that right."
}

delete_claim() {
  kube delete pvc "data-$name-$1" --ignore-not-found --timeout 5m ||
    fail "Delete the pod that kubectl describe pvc data-$name-$1 lists under Used By."
}

# Starts a pod with the image and the settings of node 1, and with the given volume at /data.
start_pod() {
  delete_pod
  printf '{ "apiVersion": "v1", "kind": "Pod", "spec": %s }' "$spec" | kube patch --local -f - -o json -p "
metadata: { name: $pod, labels: { apps.kubernetes.io/pod-index: '1', fencepost/client-of: $name } }
spec:
  affinity: null
  topologySpreadConstraints: null
  terminationGracePeriodSeconds: 1
  containers:
    - name: fencepost
      command: [sleep, infinity]
      args: null
      lifecycle: null
      livenessProbe: null
      readinessProbe: null
      volumeMounts: [{ name: upload, mountPath: /upload }]
  volumes: [{ name: data, $1 }, { name: upload, emptyDir: {} }]" | kube create -f - >/dev/null
  kube wait --for condition=Ready "pod/$pod" --timeout 10m >/dev/null
}

# Ends the script unless the operator agrees, at a terminal or with -y.
confirm() {
  ! $yes || return 0
  if [ -t 0 ]; then
    printf '%s [y/N] ' "$1" >&2
    read -r answer || answer=''
    case $answer in y | Y | yes) return 0 ;; esac
  else
    printf '%s There is no terminal to ask, so add -y to agree.\n' "$1" >&2
  fi
  exit 64
}

# If one pod withholds its data, another one's users are still newer than the backup's.
save_survivors() {
  for some in "$hosts" $(echo "$hosts" | tr , ' '); do
    ! in_pod fencepost backup /upload/current --node "$some" --from-survivors >/dev/null || return 0
  done
  return 1
}

# Prints the nodes' users as an ACL file, or nothing if no node provides its data. ACL LIST needs
# a majority, and its output would detach the password of `default` from the secret.
read_users() {
  set -- fencepost backup /upload/current --node "$hosts"
  if in_pod "$@" >/dev/null 2>&1; then origin='the cluster'
  elif save_survivors; then origin='the surviving nodes'
    [ "$some" = "$hosts" ] || warning="WARNING: The users are only those of $some, which may lack recent changes."
  else return 0
  fi
  echo "# the users that $origin had on $(date -u)"
  in_pod fencepost backup --users /upload/current
}

# Writes the file $users, which stays empty if the users are unknown. The nodes come before the
# record, because the cluster may have run since an interruption.
choose_users() {
  if [ "$replicas" != 0 ]; then
    read_users >"$users"
    ready=$(field '{.status.readyReplicas}')
    [ -s "$users" ] || [ "${ready:-0}" = 0 ] ||
      fail "The cluster is running, but its users can't be read. See docs/operate/kubernetes.md#restore-a-backup."
  fi
  [ -s "$users" ] || kube get secret "$record" --ignore-not-found \
    -o 'go-template={{with .data.users}}{{base64decode .}}{{end}}' >"$users"
  if has_users; then
    head -n 1 "$users" | sed 's/^# \(.*\)/Keeping \1./'
  elif [ -s "$users" ]; then
    echo "This cluster has never stored users, so it gets the backup's users, if there are any."
  else
    warning="WARNING: The current users are unknown, so the restore brings back the backup's users, including
retired passwords. Afterwards, repeat every ACL SETUSER and ACL DELUSER since the backup."
    printf '%s\n' "$warning" >&2
    confirm "Restore the backup's users?"
  fi
}

restore_in_pod() {
  if has_users; then
    upload users <"$users"
    set -- "$@" --aclfile /upload/users
  fi
  in_pod fencepost restore /upload/backup "$@"
}

# Helm 4 refuses to change a field that `kubectl scale` has set, until that is forgotten.
forget_scaling() {
  line=$(field '{range .metadata.managedFields[*]}{.subresource}{"\n"}{end}' | grep -nx scale) || return 0
  entry=/metadata/managedFields/$((${line%%:*} - 1))
  kube patch statefulset "$name" --type json >/dev/null \
    -p "[{ op: test, path: $entry/subresource, value: scale }, { op: remove, path: $entry }]"
}

finish() {
  rm -rf "$folder"
  delete_pod || true
  printf '%s\n' "$outcome" ${warning:+"$warning"} >&2
}

spec=$(field '{.spec.template.spec}')
claim_spec=$(field '{.spec.volumeClaimTemplates[0].spec}')
peers=$(field '{.spec.template.spec.containers[*].env[?(@.name=="FENCEPOST_PEERS")].value}')
[ -n "$peers" ] || fail "$name is not a cluster of Fencepost"
# The number of replicas is 0 after an interrupted run.
count=$(($(echo "$peers" | tr , '\n' | wc -l)))
replicas=$(field '{.spec.replicas}')
namespace=$(field '{.metadata.namespace}')
hosts=$(echo "$peers" | sed "s/[0-9]*=//g; s/:[0-9]*//g; s/[$](NAMESPACE)/$namespace/g")
for verb in get create patch delete; do need_right $verb "secret/$record"; done
for verb in get patch; do need_right $verb "configmap/$name-members"; done
folder=$(mktemp -d)
users=$folder/users warning=''
outcome='The restore has failed. The cluster and its data are unchanged.'
trap finish EXIT
trap 'exit 1' HUP INT TERM

if [ -n "$claim" ]; then
  kube get pvc "$claim" >/dev/null
  start_pod "persistentVolumeClaim: { claimName: '$claim' }"
  # shellcheck disable=SC2016
  in_pod sh -c '[ "$1" != . ] || exec fencepost backup - --from-folder /data
    cat "/data/$1" || { ls -l /data >&2; exit 1; }' sh "$file" >"$folder/backup"
  file=$folder/backup
fi
[ -f "$file" ] || fail "$file is not a file"

# This also shows that the storage class can still provide a volume.
echo '1. Trying the backup on a temporary volume.'
start_pod "ephemeral: { volumeClaimTemplate: { spec: $claim_spec } }"
upload backup <"$file"
in_pod fencepost backup --check /upload/backup
[ -n "$seconds" ] || confirm "Stop $name, and replace all its data with this backup?"
choose_users
restore_in_pod >/dev/null
delete_pod

echo '2. Stopping the cluster.'
encoded=$(base64 <"$users")
kube apply --server-side -f - >/dev/null <<END
apiVersion: v1
kind: Secret
metadata: { name: $record, labels: { app: $name } }
data: { users: '$(echo "$encoded" | tr -d '\n')' }
END
# After a restore, no upgrade may continue a failed installation, which would create a cluster.
members=$(kube get configmap "$name-members" --ignore-not-found -o name)
[ -z "$members" ] || kube patch "$members" -p 'data: { creates: "false" }' >/dev/null
outcome='The restore is incomplete, and the cluster is stopped. Run the same command again.'
kube scale statefulset "$name" --replicas 0
kube delete pod -l "app=$name" --ignore-not-found --timeout 20m ||
  fail "If a pod's machine is dead, turn that machine off, and delete it with kubectl delete node."

# The old volume may be the one that is lost.
echo "3. Restoring the backup to a new volume for node 1${seconds:+ after $seconds seconds}, and deleting the other volumes."
delete_claim 1
kube create -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data-$name-1, labels: { app: $name } }
spec: $claim_spec
END
start_pod "persistentVolumeClaim: { claimName: data-$name-1 }"
upload backup <"$file"
restore_in_pod ${seconds:+--wait "${seconds}s"}
delete_pod
for id in $(seq "$count"); do
  [ "$id" = 1 ] || delete_claim "$id"
done

echo '4. Starting the cluster.'
kube scale statefulset "$name" --replicas "$count"
outcome="The backup is restored, but the pods aren't ready yet. Their logs say why."
kube delete secret "$record" >/dev/null
kube rollout status statefulset "$name" --timeout 10m
outcome='The backup is restored, and the cluster is ready.'
forget_scaling
