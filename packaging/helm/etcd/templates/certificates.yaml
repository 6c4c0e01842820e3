{{- /*
Clients and peers have separate CAs, so that a client's certificate cannot act as a member. A certificate is issued
again, by the same CA, only if its Secret was deleted or its names have changed. The names have wildcards, so they do
not depend on the size of the cluster.
*/}}
{{- $name := include "etcd.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- $pods := list (printf "*.%s" (include "etcd.domain" .)) }}
{{- $server := concat $pods (list "localhost") .Values.auth.client.extraDNSNames }}
{{- range list $name (printf "%s-headless" $name) (printf "*.%s-headless" $name) }}
  {{- $svc := printf "%s.%s.svc" . $namespace }}
  {{- $server = concat $server (list . (trimSuffix ".svc" $svc) $svc (printf "%s.%s" $svc $.Values.clusterDomain)) }}
{{- end }}
{{- $sides := dict
  "client" (list (dict "suffix" "-server-tls" "cn" "etcd-server" "names" (uniq $server) "ips" (list "127.0.0.1")))
  "peer" (list (dict "suffix" "-peer-tls" "cn" "etcd-peer" "names" $pods "ips" list)) }}
{{- if or .Values.auth.client.enableAuthentication .Values.auth.client.caFilename }}
  {{- $root := dict "suffix" "-root-tls" "cn" "root" "names" list "ips" list }}
  {{- $_ := set $sides "client" (append $sides.client $root) }}
{{- end }}

{{- range $side, $certificates := $sides }}
{{- if (include "etcd.tls" (list $ $side) | fromYaml).generated }}
{{- $caName := printf "%s-%s-ca" $name $side }}
{{- $installedCA := (lookup "v1" "Secret" $namespace $caName).data }}
{{- $ca := "" }}
{{- with $installedCA }}
  {{- $ca = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
  {{- $ca = genCA $caName 3650 }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "etcd.metadata" (dict "root" $ "suffix" (printf "-%s-ca" $side)) | nindent 2 }}
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}

{{- range $certificates }}
{{- $installed := lookup "v1" "Secret" $namespace (print $name .suffix) }}
{{- if and $installed (not $installedCA) }}
  {{- fail (printf "Secret %s%s exists, but its CA in Secret %s does not, and members would not trust a new CA. %s"
    $name .suffix $caName (printf "Restore that Secret, or set auth.%s.existingSecret." $side)) }}
{{- end }}
{{- $annotations := dict "keelson/dns-names" (join "," .names) }}
{{- $data := $installed.data }}
{{- if or (not $data) (ne (dig "metadata" "annotations" "keelson/dns-names" "" $installed) (join "," .names)) }}
  {{- $issued := genSignedCert .cn .ips .names 3650 $ca }}
  {{- /* During a CA rotation ca.crt holds both CAs, and the old one must stay until every pod has a new certificate. */}}
  {{- $trusted := dig "data" "ca.crt" "" $installed | b64dec }}
  {{- if not (contains (trim $ca.Cert) $trusted) }}
    {{- $trusted = $ca.Cert }}
  {{- end }}
  {{- $data = dict "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) "ca.crt" (b64enc $trusted) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "etcd.metadata" (dict "root" $ "suffix" .suffix "annotations" $annotations) | nindent 2 }}
type: kubernetes.io/tls
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
