{{/* The metadata of an object that holds records. No installer deletes it; administrators do, by its name label. */}}
{{- define "muster.kept" -}}
labels:
  app.kubernetes.io/name: muster-records
  app.kubernetes.io/part-of: muster
annotations:
  helm.sh/resource-policy: keep
  argocd.argoproj.io/sync-options: Prune=false,Delete=false
  argocd.argoproj.io/compare-options: IgnoreExtraneous
  kustomize.toolkit.fluxcd.io/prune: disabled
{{- end }}

{{/* Whether an object that was looked up belongs to this release: (list $ object) */}}
{{- define "muster.owns" -}}
{{- $release := (index . 0).Release -}}
{{- $owner := dig "metadata" "annotations" dict (index . 1) -}}
{{- if and (eq (get $owner "meta.helm.sh/release-name") $release.Name) (eq (get $owner "meta.helm.sh/release-namespace") $release.Namespace) }}yes{{ end }}
{{- end }}

{{/*
Whether a program of this release has left records: (list $ "one of its ConfigMaps" "one of its custom kinds")

They stay in the release after the program is turned off, because
Helm 3 can't roll back to a revision with an object that exists outside the present one.
Argo CD looks nothing up, but passes the cluster's kinds to `helm template`.
*/}}
{{- define "muster.leftRecords" -}}
{{- $top := index . 0 -}}
{{- if lookup "v1" "Namespace" "" "default" -}}
{{- $map := lookup "v1" "ConfigMap" $top.Release.Namespace (index . 1) -}}
{{- $crd := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" (print (index . 2 | lower) "s.muster.dev") -}}
{{- or (include "muster.owns" (list $top $map)) (include "muster.owns" (list $top $crd)) -}}
{{- else if $top.Capabilities.APIVersions.Has (print "muster.dev/v1alpha1/" (index . 2)) }}yes{{ end }}
{{- end }}

{{- define "muster.hasSchedulerRecords" -}}
{{- or (include "muster.schedules" .) (include "muster.leftRecords" (list . "muster-run-times" "GangPlacement")) }}
{{- end }}

{{/* Whether the release has a claim with a volume: (list $ "name"). `--wait` would never end for an unused one without. */}}
{{- define "muster.leftVolume" -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" (index . 0).Release.Namespace (index . 1) -}}
{{- if eq (dig "status" "phase" "" $claim) "Bound" }}{{ include "muster.owns" (list (index . 0) $claim) }}{{ end }}
{{- end }}
