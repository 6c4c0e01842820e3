{{- $problems := list }}
{{- range list "bitnami" "size" "identity" "permit" "secrets" "auth" "backup" "settings" }}
  {{- range include (printf "etcd.check.%s" .) $ | splitList "\n" | compact }}
    {{- $problems = append $problems (printf "\n- %s" (trim .)) }}
  {{- end }}
{{- end }}
{{- if $problems }}
  {{- fail (join "" $problems) }}
{{- end }}
