{{- /* Refuses the changes that would stop a cluster, before Helm has applied any part of them. */}}
{{- $name := include "fencepost.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $kubectl := printf "kubectl -n %s" $namespace }}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name }}

{{- /* A CronJob's name has at most 52 characters, and that of a service is a DNS label. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
  {{- fail (printf "choose another name for the release: %s must start with a letter, contain no dot, and have at most 45 characters" $name) }}
{{- end }}

{{- /* Helm would start the nodes on a part of the data, or before the old leases have expired. */}}
{{- if and (not (dig "spec" "replicas" 1 $set)) (lookup "v1" "Secret" $namespace (print $name ".restore")) }}
  {{- fail "a restore has stopped the cluster, and isn't complete. If deploy/kubernetes-restore.sh is no longer running, run it again" }}
{{- end }}

{{- /* The volumes show how many nodes the cluster has, even after an uninstallation. */}}
{{- $steps := "" }}
{{- $count := 0 }}
{{- range $id := untilStep 5 (int .Values.nodes) -1 }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name $id) }}
  {{- /* If a pod is waiting for a machine, Kubernetes replaces its deleted claim at once. */}}
  {{- $isReplaced := false }}
  {{- with and $claim (lookup "v1" "Pod" $namespace (printf "%s-%d" $name $id)) }}
    {{- $isReplaced = and (not .spec.nodeName) (gt $claim.metadata.creationTimestamp .metadata.creationTimestamp) }}
  {{- end }}
  {{- if and $claim (not $claim.metadata.deletionTimestamp) (not $isReplaced) }}
    {{- $count = max $count (add $id (sub 1 (mod $id 2))) }}
    {{- /* The command fails with the same words if the node has never joined. */}}
    {{- $remove := printf "%s exec %s-1 -- fencepost cluster remove %d 2>&1 | tee /dev/stderr | grep -q 'is not a member'" $kubectl $name $id }}
    {{- $steps = printf "%s\n  %s && %s delete pvc %s --wait=false" $steps $remove $kubectl $claim.metadata.name }}
  {{- end }}
{{- end }}
{{- if $steps }}
  {{- $steps = printf "\n  %s delete job -l fencepost/members-of=%s --cascade=foreground%s" $kubectl $name $steps }}
  {{- fail (printf "nodes is %v, but more nodes have volumes. To keep them, set nodes=%d. To remove them, run these commands while the cluster is running, and then try again:%s" .Values.nodes $count $steps) }}
{{- end }}

{{- with lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-1" $name) }}
  {{- $class := .spec.storageClassName | default "" }}
  {{- if and (eq .status.phase "Pending") (not (has $.Values.storage.className (list "" $class))) }}
    {{- fail (printf "the claim %s is pending with the storage class %q, which can't be changed. Uninstall the release, delete the pending claims, and install it again" .metadata.name $class) }}
  {{- end }}
{{- end }}

{{- /* During an installation, another tool may still be about to create a secret. */}}
{{- $secretName := include "fencepost.secret" . }}
{{- $keysBySecret := dict $secretName (list "password" "cluster-secret") .Values.tls.secret (list "tls.crt" "tls.key" "ca.crt") }}
{{- range $each, $keys := omit $keysBySecret "" }}
  {{- $secret := lookup "v1" "Secret" $namespace $each }}
  {{- if and $set (not $secret) }}
    {{- fail (printf "the secret %s doesn't exist, so no pod could restart. Create it, or correct existingSecret or tls.secret" $each) }}
  {{- end }}
  {{- range $keys }}
    {{- if and $secret (not (dig "data" . "" $secret)) }}
      {{- fail (printf "the secret %s lacks the key %s" $each .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if dig "status" "readyReplicas" 0 $set }}
  {{- $new := pick (lookup "v1" "Secret" $namespace $secretName).data "password" "cluster-secret" }}
  {{- range $set.spec.template.spec.volumes }}{{ if eq .name "secret" }}
    {{- $old := (lookup "v1" "Secret" $namespace .secret.secretName).data | default $new }}
    {{- if not (deepEqual $new (pick $old "password" "cluster-secret")) }}
      {{- fail (printf "the secret %s has another password or cluster-secret than the running nodes. Copy both keys from the secret %s, and change them afterwards, as docs/operate/kubernetes.md shows" $secretName .secret.secretName) }}
    {{- end }}
  {{- end }}{{ end }}
  {{- range $id := seq (int .Values.nodes) | splitList " " }}
    {{- with lookup "v1" "Pod" $namespace (printf "%s-%s" $name $id) }}
      {{- $mode := "no" }}
      {{- range .spec.containers }}{{ range .env }}
        {{- if eq .name "FENCEPOST_TLS_CLUSTER" }}{{ $mode = .value }}{{ end }}
      {{- end }}{{ end }}
      {{- if has (list $mode (include "fencepost.tlsMode" $)) (list (list "no" "yes") (list "yes" "no")) }}
        {{- fail "a node that requires TLS can't talk to one without TLS. First upgrade with tls.secret and tls.required=false, wait until all pods have restarted, and move your clients to the other port" }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
