{{/* The pattern of scheduler/core/model/plugin_resources.py, as a CEL string. */}}
{{- define "muster.accelerators" -}}
'^(nvidia[.]com/gpu|amd[.]com/gpu|gpu[.]intel[.]com/i915|gpu[.]intel[.]com/xe|habana[.]ai/gaudi|aws[.]amazon[.]com/neuron|aws[.]amazon[.]com/neurondevice|google[.]com/tpu|nvidia[.]com/(mig-.+|gpu[.]shared)|amd[.]com/[a-z]px_nps[0-9]|aws[.]amazon[.]com/neuroncore
{{- range splitList "," (nospace (toString (get .Values.scheduler.settings "extra-accelerators"))) | compact }}|{{ replace "." "[.]" . }}{{ end }})$'
{{- end }}

{{- define "muster.otherSchedulers" }}['yunikorn', 'volcano', 'kai-scheduler', 'runai-scheduler']{{ end }}

{{/*
Whether a request would let a pod bypass the queue. A pod with nodeName and only claims does not: it waits until Muster
allocates them. Muster is exempt by its namespace or, under any other account, by its permission to write plans. It is
one expression because the API server evaluates every match condition, and the authorizer must be asked last.
*/}}
{{- define "muster.bypasses" -}}
- name: bypasses-the-queue
  expression: >-
    !request.userInfo.groups.exists(group, group in ['system:nodes', 'system:serviceaccounts:{{ .Release.Namespace }}'])
    && (request.operation == 'CREATE'
    ? (object.spec.?nodeName.orValue('') != ''
    || object.spec.?schedulerName.orValue('') in {{ include "muster.otherSchedulers" . }})
    && [object.spec.containers, object.spec.?initContainers.orValue([])].exists(several, several.exists(container,
    container.?resources.?limits.orValue({}).exists(name, string(container.resources.limits[name]) != '0'
    && name.matches({{ include "muster.accelerators" . }}))))
    : oldObject.spec.?schedulingGates.orValue([]).exists(gate, gate.name == 'muster.dev/placement')
    && !object.spec.?schedulingGates.orValue([]).exists(gate, gate.name == 'muster.dev/placement')
    || ['muster.dev/planned-rank', 'muster.dev/planned-node', 'muster.dev/planned-group'].exists(key,
    object.metadata.?annotations[?key] != oldObject.metadata.?annotations[?key]))
    && !authorizer.group('muster.dev').resource('gangplacements').check('create').allowed()
    && !authorizer.group('muster.dev').resource('gangplacements').namespace(request.namespace).check('bypass').allowed()
{{- end }}
