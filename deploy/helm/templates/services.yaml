{{- $name := include "fencepost.name" . }}
{{- $ports := include "fencepost.clientPorts" . | fromYaml -}}
# For clients: the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: { app: {{ $name }} }
spec:
  selector: { app: {{ $name }} }
  # Keep each client pod on one node, or a paused node can drop the releases of a connection pool.
  # A day is the longest time that Kubernetes allows.
  sessionAffinity: ClientIP
  sessionAffinityConfig: { clientIP: { timeoutSeconds: 86400 } }
  ports:
    {{- range $port, $number := $ports }}
    {{- /* Istio would conclude from the port's name that it carries plain HTTP. */}}
    {{- $isHttps := and (eq $port "http") $.Values.tls.secret }}
    - { name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}{{ if $isHttps }}, appProtocol: https{{ end }} }
    {{- end }}
{{- range $id := seq (int .Values.nodes) | splitList " " }}
---
# The address of this service doesn't change when its pod restarts. Otherwise, the other nodes
# couldn't reach a new pod until their DNS server drops the old address from its cache.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $id }}
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $id }} }
  ports:
    {{- range $port, $number := omit $ports "http" }}
    - { name: {{ $port }}, port: {{ $number }} }
    {{- end }}
    - { name: redlock, port: 9379 }
    - { name: peer, port: 17379 }
{{- end }}
