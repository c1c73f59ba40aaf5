{{/* The name of the main service, and the prefix of all other names. */}}
{{- define "fencepost.name" -}}
{{ .Release.Name }}{{ if not (contains .Chart.Name .Release.Name) }}-{{ kebabcase .Chart.Name }}{{ end }}
{{- end }}

{{- define "fencepost.host" -}}
{{ include "fencepost.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "fencepost.secret" -}}
{{ .Values.existingSecret | default (include "fencepost.name" .) }}
{{- end }}

{{/* The repository may include its tag or digest. */}}
{{- define "fencepost.image" -}}
{{- $repository := required "set image.repository: there is no published image, so build one, as docs/operate/kubernetes.md shows" .Values.image.repository }}
{{- $hasTag := contains ":" (base $repository) }}
{{- if and $hasTag .Values.image.tag }}
  {{- fail "image.repository already has a tag: remove that tag, or image.tag" }}
{{- end }}
{{- $repository }}{{ if not $hasTag }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{/* The value of --tls-cluster. Clients have the same choice as the nodes. */}}
{{- define "fencepost.tlsMode" -}}
{{ if not .Values.tls.secret }}no{{ else if .Values.tls.required }}yes{{ else }}optional{{ end }}
{{- end }}

{{/* The ports that any node serves equally well, by name. */}}
{{- define "fencepost.clientPorts" -}}
http: 8379
{{- if ne (include "fencepost.tlsMode" .) "yes" }}
redis: 7379
{{- end }}
{{- if .Values.tls.secret }}
rediss: 7380
{{- end }}
{{- with int (get .Values.settings "sentinel-port") }}
sentinel: {{ . }}
{{- end }}
{{- end }}

{{/* Turns a value of `settings` into the text that the server expects. */}}
{{- define "fencepost.setting" -}}
{{- if kindIs "bool" . }}{{ ternary "yes" "no" . }}
{{- else if kindIs "slice" . }}
  {{- range $at, $pattern := . }}{{ if $at }} {{ end }}{{ replace " " "\\ " $pattern }}{{ end }}
{{- else if kindIs "string" . }}{{ . }}
{{- else }}{{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields that all pods share. It ends with the list of volumes, which a pod can continue. */}}
{{- define "fencepost.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
volumes:
  - name: secret
    secret: { secretName: {{ include "fencepost.secret" . | quote }} }
  {{- with .Values.tls.secret }}
  - name: tls
    secret: { secretName: {{ quote . }} }
  {{- end }}
{{- end }}

{{/* The fields that all containers share. It ends with the list of mounts. */}}
{{- define "fencepost.container" -}}
image: {{ include "fencepost.image" . | toYaml }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
volumeMounts:
  - { name: secret, mountPath: /etc/fencepost, readOnly: true }
  {{- if .Values.tls.secret }}
  - { name: tls, mountPath: /etc/fencepost-tls, readOnly: true }
  {{- end }}
{{- end }}

{{/* The variables with which the `fencepost` command logs in. */}}
{{- define "fencepost.login" -}}
- { name: FENCEPOST_REQUIREPASS_FILE, value: /etc/fencepost/password }
{{- if .Values.tls.secret }}
- { name: FENCEPOST_HOST, value: {{ include "fencepost.host" . }} }
- { name: FENCEPOST_PORT, value: '7380' }
- { name: FENCEPOST_CACERT, value: /etc/fencepost-tls/ca.crt }
- { name: FENCEPOST_CERT, value: /etc/fencepost-tls/tls.crt }
- { name: FENCEPOST_KEY, value: /etc/fencepost-tls/tls.key }
{{- end }}
{{- end }}

{{/* A container that runs the `fencepost` command against the main service. */}}
{{- define "fencepost.client" -}}
env:
  {{- include "fencepost.login" . | nindent 2 }}
  {{- if not .Values.tls.secret }}
  - { name: FENCEPOST_HOST, value: {{ include "fencepost.host" . }} }
  {{- end }}
resources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { memory: 256Mi }
{{ include "fencepost.container" . }}
{{- end }}
