{{- define "pgbalancer.selector" -}}
app.kubernetes.io/name: pgbalancer
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "pgbalancer.labels" -}}
{{ include "pgbalancer.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Rounds down, because the kernel stalls all workers when together they have used up the limit. */}}
{{- define "pgbalancer.workers" -}}
{{- $cpu := ((.Values.resources).limits).cpu | default ((.Values.resources).requests).cpu | default 1 | toString }}
{{- max 1 (divf (trimSuffix "m" $cpu) (hasSuffix "m" $cpu | ternary 1000 1) | floor) }}
{{- end }}

{{/*
max_pool, from a list of the context and the number of workers. A rollout has two more pods: the new one, and the one that is
stopping, which maxSurge does not count. A pod needs 4 connections for monitoring, and each worker one for auth_query.
*/}}
{{- define "pgbalancer.pool" -}}
{{- $values := (first .).Values }}
{{- $pods := max $values.replicas $values.maxReplicas | default 3 }}
{{- sub (div (sub (div $values.serverConnections (add $pods 2)) 4) (max 1 (last .))) 1 }}
{{- end }}

{{/* Takes the parameters. Empty unless rest_api_auth is on. */}}
{{- define "pgbalancer.needsKey" -}}
{{- if has (toString .rest_api_auth | lower) (list "on" "true" "yes" "1") }}yes{{ end }}
{{- end }}

{{/* All parameters, as a JSON object. Probes and Prometheus need the REST API, which accepts changes only from within the pod. */}}
{{- define "pgbalancer.parameters" -}}
{{- if not .Values.servers }}
{{- fail "name the PostgreSQL servers, as in --set 'servers[0].host=shop-rw'" }}
{{- end }}
{{- $password := printf "/etc/pgbalancer/login/%s" .Values.login.secretKey }}
{{- $all := dict
    "port" 9999 "rest_api_port" 8080 "rest_api_hostname" "*" "rest_api_local_changes" "owner"
    "shutdown_delay" .Values.stop.delaySeconds "shutdown_spread" .Values.stop.spreadSeconds
    "num_init_children" (include "pgbalancer.workers" .)
    "health_check_user" .Values.login.user "health_check_password_file" $password
    "auth_user" .Values.login.user "auth_password_file" $password
    "connection_life_time" 30 "reload_changed_secrets" true "sequence_pin" "auto" }}
{{- if .Values.login.usersKey }}
{{- $all = set (omit $all "auth_user" "auth_password_file") "pool_passwd" (print "/etc/pgbalancer/login/" .Values.login.usersKey) }}
{{- end }}
{{- range $n, $server := .Values.servers }}
{{- $_ := set $all (print "backend_hostname" $n) (required "each server needs a host" $server.host) }}
{{- $_ = set $all (print "backend_port" $n) (dig "port" 5432 $server) }}
{{- $_ = set $all (print "backend_weight" $n) (dig "weight" 1 $server) }}
{{- $_ = set $all (print "backend_flag" $n) (dig "manyServers" false $server | ternary "MANY_SERVERS" "DISALLOW_TO_FAILOVER") }}
{{- end }}
{{- range $name, $value := .Values.parameters }}
{{- if not (kindIs "invalid" $value) }}
{{- $_ := set (unset $all (print $name "_file")) $name $value }}
{{- end }}
{{- end }}
{{- if and .Values.serverConnections (not $all.max_pool) (not $all.max_pool_file) (int $all.num_init_children) }}
{{- $_ := set $all "max_pool" (include "pgbalancer.pool" (list . $all.num_init_children) | max 1) }}
{{- end }}
{{- if and .Values.serviceMonitor.enabled (include "pgbalancer.needsKey" $all) (not $all.rest_api_keys_file) }}
{{- $_ := set $all "rest_api_keys_file" "/etc/pgbalancer/login/api-keys" }}
{{- end }}
{{- if and $all.rest_api_ssl_cert $all.rest_api_ssl_ca_cert (eq ($all.rest_api_ssl_verify_client | default "required") "required") }}
{{- fail "the probes have no client certificate: set parameters.rest_api_ssl_verify_client=optional" }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* The value of a variable. YAML reads on and off as booleans, and Kubernetes reads $$ as $. */}}
{{- define "pgbalancer.value" -}}
{{- if kindIs "bool" . }}{{ ternary "on" "off" . }}
{{- else if kindIs "string" . }}{{ replace "$" "$$" . }}
{{- else if kindIs "slice" . }}{{ join "," . | replace "$" "$$" }}
{{- else }}{{ toJson . }}
{{- end }}
{{- end }}
