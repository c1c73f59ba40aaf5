{{- /*
This job creates the cluster, and makes every node a voter. All its commands can be repeated. It
can't be a hook, because `--wait` runs hooks only after the pods are ready, and they need the job.

An upgrade gets a job only to add nodes, or to finish the work of an earlier one, for example after
an installation with a wrong image. If all volumes are lost later, an upgrade must not create an
empty cluster, which would grant the locks that workers still hold.

Offline, as in Argo CD, every rendering looks like an installation, and may follow such a loss. So
that job creates the cluster with a recovery period.
*/}}
{{- $name := include "fencepost.name" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $jobs := lookup "batch/v1" "Job" .Release.Namespace "" }}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members") }}
{{- /* Offline, `lookup` returns no list. */}}
{{- $isOffline := not (hasKey $jobs "items") }}
{{- /* An upgrade may have just added this chart to a release. */}}
{{- $isUnfinished := and (not $isOffline) (not $set) (not $record) }}
{{- /* Only the newest job counts, because Helm can leave that of a failed upgrade behind. */}}
{{- $newest := "" }}
{{- range $jobs.items }}
  {{- $isOurs := eq (dig "metadata" "labels" "fencepost/members-of" "" .) $name }}
  {{- if and $isOurs (ge .metadata.creationTimestamp $newest) }}
    {{- $newest = .metadata.creationTimestamp }}
    {{- $isUnfinished = not (dig "status" "succeeded" 0 .) }}
  {{- end }}
{{- end }}
{{- $isNew := or .Release.IsInstall (and $isUnfinished (eq (dig "data" "creates" "true" $record) "true")) }}
{{- $creates := and $isNew .Values.createCluster (not (dig "status" "readyReplicas" 0 $set)) }}
{{- $grows := lt (int (dig "spec" "replicas" 0 $set)) (int .Values.nodes) -}}
# A rollback starts the job of the installation again, but doesn't roll this hook back.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-members
  labels: { app: {{ $name }} }
  annotations: { helm.sh/hook: 'pre-install,pre-upgrade' }
data: { creates: '{{ $creates }}' }
{{- if and $creates $set }}
---
# Kubernetes updates one pod and waits until it is ready, which needs a majority. So the repair of
# a failed installation must replace all pods at once. This hook has the name of the nodes'
# StatefulSet, which makes Helm delete that one, and then create it again. The volumes remain.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  serviceName: {{ $name }}
  replicas: 0
  selector:
    matchLabels: { app: {{ $name }} }
  template:
    metadata:
      labels: { app: {{ $name }} }
    spec:
      containers:
        - name: fencepost
          {{- include "fencepost.client" . | nindent 10 }}
      {{- include "fencepost.pod" . | nindent 6 }}
{{- end }}
{{- if or $creates $grows $isUnfinished }}
{{- $pod := include "fencepost.membersPod" (dict "chart" . "creates" $creates "isOffline" $isOffline) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # Kubernetes doesn't allow a change of a job's pod, so each one gets its own name.
  name: {{ $name }}-members-{{ print $pod .Release.Revision | sha256sum | trunc 6 }}
  labels: { fencepost/members-of: {{ $name }} }
spec:
  backoffLimit: 20
  template:
    metadata:
      labels: { fencepost/client-of: {{ $name }} }
    spec: {{- $pod | nindent 6 }}
{{- end }}

{{- define "fencepost.membersPod" -}}
{{- $name := include "fencepost.name" .chart -}}
{{- $domain := printf "%s.svc" .chart.Release.Namespace -}}
restartPolicy: OnFailure
# Linux ignores a SIGTERM that the first process of a container doesn't handle.
terminationGracePeriodSeconds: 1
containers:
  - name: members
    command:
      - sh
      - -ec
      - |
        {{- if .creates }}
        export FENCEPOST_HOST={{ $name }}-1.{{ $domain }}
        if [ "$creates" = true ]; then fencepost cluster init {{ if .isOffline }}--start-over {{ end }}--timeout 10m; fi
        {{- end }}
        for id in {{ seq (int .chart.Values.nodes) | trimPrefix "1" | trim }}; do
          fencepost cluster add $id {{ $name }}-$id.{{ $domain }}:17379
          fencepost cluster promote $id
        done
    envFrom: [configMapRef: { name: {{ $name }}-members }]
    {{- include "fencepost.client" .chart | nindent 4 }}
{{ include "fencepost.pod" .chart }}
{{- end }}
