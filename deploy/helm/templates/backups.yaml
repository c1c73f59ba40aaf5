{{- if .Values.backups.claim }}
{{- $name := include "fencepost.name" . -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
spec:
  schedule: {{ quote .Values.backups.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A backup that hangs would prevent all later ones.
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels: { fencepost/client-of: {{ $name }} }
        spec:
          restartPolicy: Never
          containers:
            - name: backup
              workingDir: /backups
              # `backup` verifies the new file. Only then are old ones deleted. It always writes the
              # same name, because it then keeps the last backup of a cluster that has been lost.
              command:
                - sh
                - -ec
                - |
                  rm -f {{ $name }}.*Z.backup.incomplete
                  dated={{ $name }}.$(date -u +%Y%m%dT%H%M%SZ).backup
                  fencepost backup --timeout 1m {{ $name }}.backup
                  cp {{ $name }}.backup "$dated.incomplete"
                  sync "$dated.incomplete"
                  mv "$dated.incomplete" "$dated"
                  set -- {{ $name }}.*Z.backup
                  while [ $# -gt {{ int .Values.backups.keep }} ]; do rm "$1"; shift; done
                  ls -l "$@"
              {{- include "fencepost.client" . | nindent 14 }}
                - { name: backups, mountPath: /backups }
          {{- include "fencepost.pod" . | nindent 10 }}
            - name: backups
              persistentVolumeClaim: { claimName: {{ quote .Values.backups.claim }} }
{{- else if or (ne .Values.backups.schedule "17 * * * *") (ne (int .Values.backups.keep) 48) }}
  {{- /* A template can't tell which values the user has set, so these repeat the defaults. */}}
  {{- fail "backups.schedule and backups.keep make no backups without backups.claim: set that value too, or remove them" }}
{{- end }}
