{{- $name := include "fencepost.name" . }}
{{- $tlsMode := include "fencepost.tlsMode" . }}
{{- $scheme := ternary "HTTP" "HTTPS" (eq $tlsMode "no") }}
{{- $settings := deepCopy .Values.settings }}
{{- if and .Values.tls.secret (not (hasKey $settings "tls-auth-clients")) }}
  {{- $_ := set $settings "tls-auth-clients" "no" }}
{{- end }}
{{- $peers := list }}
{{- range $id := seq (int .Values.nodes) | splitList " " }}
  {{- $peers = append $peers (printf "%s=%s-%s.$(NAMESPACE).svc:17379" $id $name $id) }}
{{- end -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: {{ $name }} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.nodes }}
  # The number of a pod is the id of its node, and 0 isn't a valid id.
  ordinals: { start: 1 }
  # No node is ready without a majority, so the pods can't start one after another.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: {{ $name }} }
  template:
    metadata:
      labels: { app: {{ $name }} }
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      # The time for `preStop`, and then for the server to stop.
      terminationGracePeriodSeconds: {{ add .Values.stopWaitSeconds 60 }}
      # A second spread constraint would have no effect on machines that have no zone.
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread.hosts "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: {{ $name }} } }
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: { matchLabels: { app: {{ $name }} } }
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (eq .Values.spread.zones "required") }}
          labelSelector: { matchLabels: { app: {{ $name }} } }
      {{- if .Values.tls.secret }}
      # In a pod, the `fencepost` command reaches its own node by a name in the certificate.
      hostAliases:
        - { ip: 127.0.0.1, hostnames: [{{ include "fencepost.host" . }}] }
        - { ip: '::1', hostnames: [{{ include "fencepost.host" . }}] }
      {{- end }}
      containers:
        - name: fencepost
          {{- include "fencepost.container" . | nindent 10 }}
            - { name: data, mountPath: /data }
          {{- if .Values.tls.secret }}
          # These flags override the variables, which tell that command where to connect.
          args: [serve, --host, '* -::', --port, '{{ ternary 0 7379 .Values.tls.required }}']
          {{- end }}
          env:
            - name: NAMESPACE
              valueFrom: { fieldRef: { apiVersion: v1, fieldPath: metadata.namespace } }
            - name: FENCEPOST_NODE_ID
              valueFrom:
                fieldRef: { apiVersion: v1, fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - name: FENCEPOST_PEERS
              value: {{ join "," $peers }}
            # A node's name resolves to the address of its service, on which the pod can't listen.
            # `::` is all addresses of IPv4 and, if the system has it, of IPv6.
            - { name: FENCEPOST_PEER_HOST, value: '::' }
            {{- include "fencepost.login" . | nindent 12 }}
            - { name: FENCEPOST_CLUSTER_SECRET_FILE, value: /etc/fencepost/cluster-secret }
            # Only for Redlock libraries, which need the service of each node.
            - { name: FENCEPOST_REDLOCK_PORT, value: '9379' }
            {{- if .Values.tls.secret }}
            - { name: FENCEPOST_TLS_PORT, value: '7380' }
            - { name: FENCEPOST_TLS_CLUSTER, value: {{ quote $tlsMode }} }
            - { name: FENCEPOST_TLS_CERT_FILE, value: /etc/fencepost-tls/tls.crt }
            - { name: FENCEPOST_TLS_KEY_FILE, value: /etc/fencepost-tls/tls.key }
            - { name: FENCEPOST_TLS_CA_CERT_FILE, value: /etc/fencepost-tls/ca.crt }
            {{- end }}
            {{- range $flag, $value := $settings }}
            {{- /* Kubernetes would expand $(NAME), and turns $$ into $. */}}
            {{- $text := include "fencepost.setting" $value | replace "$" "$$" }}
            - { name: FENCEPOST_{{ upper $flag | replace "-" "_" }}, value: {{ toJson $text }} }
            {{- end }}
          ports:
            {{- range $port, $number := include "fencepost.clientPorts" . | fromYaml }}
            - { name: {{ $port }}, containerPort: {{ $number }} }
            {{- end }}
            - { name: redlock, containerPort: 9379 }
            - { name: peer, containerPort: 17379 }
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
          # A rolling update deletes a pod even if one with a lower number is down, and ignores the
          # disruption budget. So a node keeps running while the majority needs it.
          lifecycle:
            preStop:
              exec:
                command: [fencepost, cluster, pre-stop, --wait, {{ .Values.stopWaitSeconds }}s]
          resources: {{- toYaml .Values.resources | nindent 12 }}
      {{- include "fencepost.pod" . | nindent 6 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
