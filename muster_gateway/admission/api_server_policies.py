"""The policy for pods as objects of the API server: admission policies in CEL, and the registration of the webhooks.

The expressions say what `pool_members` and `gpu_requirements` say; a test holds both against a real API server. An admission
policy can't check signatures and keeps no record. It gives pods no decision id either, since CEL has no request id; the
scheduler gives one to those that it places.

The objects for requirements exist also while the policy has none, and then match no pod. So applying them ends earlier
requirements, and the gateway can fill in later ones without the permission to create objects.
"""

import json
from collections.abc import Mapping, Sequence

from muster_gateway.admission import gpu_requirements
from muster_gateway.policies.policy_documents import GatewayPolicy, PolicySpec, Requirements
from scheduler.common.admission_names import APPROVALS, POOLS, REQUIREMENTS
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names

ADMISSION = "admissionregistration.k8s.io/v1"

MUTATE_PATH, VALIDATE_PATH = "/admission/mutate-pods", "/admission/validate-pods"
APPROVALS_PATH = "/admission/validate-approvals"
SERVICE = "muster-gateway"
NAMESPACE = "muster-system"
TIMEOUT_S = 5
NEVER = "false"
"""The condition of requirements that apply to no namespace."""

CREATED = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
CHANGED = [
    CREATED | {"operations": ["CREATE", "UPDATE"]},
    CREATED | {"operations": ["UPDATE"], "resources": ["pods/ephemeralcontainers"]},
]

ANSWERED = {
    "apiGroups": ["muster.dev"],
    "apiVersions": ["*"],
    "operations": ["UPDATE"],
    "resources": ["approvals/status"],
}


def policies(policy: GatewayPolicy, namespace: str = NAMESPACE) -> list[JsonDict]:
    """Return the admission policies with their bindings, for servers with MutatingAdmissionPolicy v1 (1.36 and later)."""
    return [*pool_policy(policy.spec), *requirement_policy(policy.spec, namespace)]


def webhooks(policy: GatewayPolicy, namespace: str, signatures_only: bool = False) -> list[JsonDict]:
    """Return the registration of the webhooks.

    Parameters
    ----------
    namespace : str
        Where the gateway's program runs.
    signatures_only : bool
        Admission policies do the rest.
    """
    spec, made = policy.spec, []
    if spec.pools and not signatures_only:
        hook = _webhook("pools.muster.dev", namespace, MUTATE_PATH, [CREATED | {"scope": "Namespaced"}])
        hook |= {"reinvocationPolicy": "IfNeeded", "namespaceSelector": _pool_namespaces(spec)}
        hook["matchConditions"] = [{"name": "not-of-muster", "expression": _others(namespace)}]
        made.append(_object("MutatingWebhookConfiguration", POOLS) | {"webhooks": [hook]})
    required = [item for item in spec.requirements if item.image_keys or not signatures_only]
    hook = _webhook("requirements.muster.dev", namespace, VALIDATE_PATH, CHANGED)
    hook["matchConditions"] = _conditions(required, namespace)
    made.append(_object("ValidatingWebhookConfiguration", REQUIREMENTS) | {"webhooks": [hook]})
    if not signatures_only:
        hook = _webhook("approvals.muster.dev", namespace, APPROVALS_PATH, [ANSWERED])
        made.append(_object("ValidatingWebhookConfiguration", APPROVALS) | {"webhooks": [hook]})
    return made


def _others(namespace: str) -> str:
    """Return a condition that leaves out Muster's own pods: they have to start while nobody answers."""
    account = "has(object.spec.serviceAccountName) ? object.spec.serviceAccountName : ''"
    return f"request.namespace != {_text(namespace)} || !({account}).startsWith('muster-')"


def _webhook(name: str, namespace: str, path: str, rules: Sequence[JsonDict]) -> JsonDict:
    return {
        "name": name,
        "clientConfig": {"service": {"namespace": namespace, "name": SERVICE, "path": path, "port": 443}},
        "admissionReviewVersions": ["v1"],
        "sideEffects": "NoneOnDryRun",
        "failurePolicy": "Fail",
        "timeoutSeconds": TIMEOUT_S,
        "rules": list(rules),
    }


def _object(kind: str, name: str) -> JsonDict:
    return {"apiVersion": ADMISSION, "kind": kind, "metadata": {"name": name}}


def _text(value: str) -> str:
    """Return a text as CEL writes it."""
    return json.dumps(value, ensure_ascii=False)


def _table(values: Mapping[str, str]) -> str:
    return "{" + ", ".join(f"{_text(key)}: {value}" for key, value in values.items()) + "}"


def _matches(subject: str, pattern: str) -> str:
    return f"{subject}.matches({_text(f'^(?:{pattern})$')})"


# Pools


def _pool_namespaces(spec: PolicySpec) -> JsonDict:
    spaces = sorted({pool.name.partition("/")[0] for pool in spec.pools})
    return {"matchExpressions": [{"key": "kubernetes.io/metadata.name", "operator": "In", "values": spaces}]}


def pool_policy(spec: PolicySpec) -> list[JsonDict]:
    """Return the policy that marks the pods of pools, and its bindings.

    Each binding hands an InferencePool to the policy, so that its selector is always the present one; the first binding is for
    pods that name their pool. The API server evaluates bindings in any order. The pool of a pod is therefore the least by its
    place in our policy, whichever binding comes last.
    """
    if not spec.pools:
        return []
    policy = _object("MutatingAdmissionPolicy", POOLS)
    policy["spec"] = {
        "failurePolicy": "Fail",
        "reinvocationPolicy": "IfNeeded",
        "paramKind": {"apiVersion": "inference.networking.k8s.io/v1", "kind": "InferencePool"},
        "matchConstraints": {"resourceRules": [CREATED], "namespaceSelector": _pool_namespaces(spec)},
        "variables": [{"name": name, "expression": text} for name, text in _pool_variables(spec).items()],
        "mutations": [
            {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": _MARKS}},
            {"patchType": "JSONPatch", "jsonPatch": {"expression": _PRIORITY}},
        ],
    }
    named = _object("MutatingAdmissionPolicyBinding", POOLS) | {"spec": {"policyName": POOLS}}
    return [policy, named, *(_pool_binding(row, pool.name) for row, pool in enumerate(spec.pools))]


def _pool_binding(row: int, pool: str) -> JsonDict:
    namespace, _, name = pool.partition("/")
    binding = _object("MutatingAdmissionPolicyBinding", f"{POOLS}-{row}")
    binding["spec"] = {
        "policyName": POOLS,
        "paramRef": {"namespace": namespace, "name": name, "parameterNotFoundAction": "Allow"},
        "matchResources": {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}},
    }
    return binding


def _pool_variables(spec: PolicySpec) -> dict[str, str]:
    pools = {pool.name: pool for pool in spec.pools}
    return {
        "places": _table({name: str(place) for place, name in enumerate(pools)}),
        "tenants": _table({name: _text(pool.tenant) for name, pool in pools.items()}),
        "classes": _table({name: _text(pool.priority_class) for name, pool in pools.items()}),
        "labels": "has(object.metadata.labels) ? object.metadata.labels : {}",
        "written": (
            f"has(object.metadata.annotations) && '{names.POOL}' in object.metadata.annotations"
            f" ? object.metadata.annotations['{names.POOL}'] : ''"
        ),
        "named": (
            "variables.written.startsWith(request.namespace + '/')"
            " ? variables.written : request.namespace + '/' + variables.written"
        ),
        "selector": (
            "params != null && has(params.spec.selector) && has(params.spec.selector.matchLabels)"
            " ? params.spec.selector.matchLabels : {}"
        ),
        "selecting": (
            "size(variables.selector) > 0 && variables.selector.all(key,"
            " key in variables.labels && variables.labels[key] == variables.selector[key])"
            " ? params.metadata.namespace + '/' + params.metadata.name : ''"
        ),
        "pool": (
            "variables.named in variables.places && (!(variables.selecting in variables.places)"
            " || variables.places[variables.named] < variables.places[variables.selecting])"
            " ? variables.named : variables.selecting"
        ),
        "tenant": "variables.pool in variables.tenants ? variables.tenants[variables.pool] : ''",
        "priorityClass": "variables.pool in variables.classes ? variables.classes[variables.pool] : ''",
    }


_MARKS = f"""\
variables.pool == '' ? Object{{}} :
variables.tenant == '' ? Object{{metadata: Object.metadata{{
  annotations: {{"{names.POOL}": variables.pool.split('/')[1]}}}}}} :
Object{{metadata: Object.metadata{{
  annotations: {{"{names.POOL}": variables.pool.split('/')[1]}},
  labels: {{"{names.TENANT}": variables.tenant}}}}}}"""

_PRIORITY = """\
variables.priorityClass == ''
|| (has(object.spec.priorityClassName) && object.spec.priorityClassName == variables.priorityClass) ? [] :
[JSONPatch{op: "add", path: "/spec/priorityClassName", value: variables.priorityClass}]
+ (has(object.spec.priority) ? [JSONPatch{op: "remove", path: "/spec/priority"}] : [])
+ (has(object.spec.preemptionPolicy) ? [JSONPatch{op: "remove", path: "/spec/preemptionPolicy"}] : [])"""


# Requirements


def _images(pod: str) -> str:
    kinds = ("containers", "initContainers", "ephemeralContainers")
    image = "has(c.image) ? c.image : ''"
    lists = dict.fromkeys(kinds, f"map(c, {image})")
    lists["volumes"] = "filter(v, has(v.image)).map(v, has(v.image.reference) ? v.image.reference : '')"
    return "\n+ ".join(f"(has({pod}.spec.{kind}) ? {pod}.spec.{kind}.{images} : [])" for kind, images in lists.items())


def _asks(kind: str) -> str:
    amount = "string(c.resources.limits[name]) != '0'"
    return (
        f"(has(object.spec.{kind}) && object.spec.{kind}.exists(c, has(c.resources) && has(c.resources.limits)"
        f" && c.resources.limits.exists(name, name.matches({_text(gpu_requirements.GPU)}) && {amount})))"
    )


ASKS_FOR_GPUS = (
    "(has(object.spec.resourceClaims) && size(object.spec.resourceClaims) > 0)"
    f"\n|| {_asks('containers')}\n|| {_asks('initContainers')}"
)
HAS_NEW_IMAGES = (
    f"request.operation == 'CREATE' || ({_images('object')}).exists(image, !(image in ({_images('oldObject')})))"
)


def _conditions(required: Sequence[Requirements], namespace: str) -> list[JsonDict]:
    """Return for which pods there is something to check; without them each change of each pod would wait for it."""
    # The cluster's own pods and Muster's have to start while the webhook is down.
    is_system = f"request.namespace in ['kube-system', {_text(namespace)}]"
    without_gpus = f"{_is_in([item for item in required if item.all_pods])} && !({is_system})"
    return [
        {"name": "namespace", "expression": _is_in(required)},
        {"name": "is-covered", "expression": f"({without_gpus})\n|| {ASKS_FOR_GPUS}"},
        {"name": "has-new-images", "expression": HAS_NEW_IMAGES},
    ]


def requirement_policy(spec: PolicySpec, namespace: str = NAMESPACE) -> list[JsonDict]:
    """Return the policy that refuses pods which lack something, and its binding."""
    policy = _object("ValidatingAdmissionPolicy", REQUIREMENTS)
    message = (
        "'pod ' + (has(object.metadata.name) && object.metadata.name != '' ? object.metadata.name"
        " : has(object.metadata.generateName) ? object.metadata.generateName : '')"
        " + ': ' + variables.lacks.join('; ')"
    )
    policy["spec"] = {
        "failurePolicy": "Fail",
        "matchConstraints": {"resourceRules": CHANGED},
        "matchConditions": _conditions(spec.requirements, namespace),
        "variables": [{"name": name, "expression": text} for name, text in _requirement_variables(spec).items()],
        "validations": [
            {
                "expression": "size(variables.lacks) == 0",
                "message": "the pod lacks what its namespace requires",
                "messageExpression": message,
                "reason": "Forbidden",
            }
        ],
    }
    binding = _object("ValidatingAdmissionPolicyBinding", REQUIREMENTS)
    binding["spec"] = {"policyName": REQUIREMENTS, "validationActions": ["Deny"]}
    return [policy, binding]


def _requirement_variables(spec: PolicySpec) -> dict[str, str]:
    """Return the variables; ``lacks`` is the list of `gpu_requirements.faults`."""
    known = [item for item in spec.requirements if item.known_identity]
    signed = [item for item in spec.requirements if item.image_keys]
    account = f"spec.serviceAccountName ' + variables.account + ' {gpu_requirements.ACCOUNT}"
    unpinned = f"'image ' + image + ' {gpu_requirements.UNPINNED}'"
    forms = (
        f"'{form}'".format("' + request.namespace + '", "' + variables.account + '")
        for form in gpu_requirements.forms(spec)
    )
    lacks = [
        f"(variables.isNew && {_applies(known)} && !variables.belongs ? ['{account}'] : [])",
        *(_sandbox(item) for item in spec.requirements if item.runtime_classes),
        f"({_applies(signed)} ? variables.images.filter(image, !(image in variables.former)"
        f" && !image.matches({_text(gpu_requirements.DIGEST)})).map(image, {unpinned}) : [])",
    ]
    return {
        "isNew": "request.operation == 'CREATE'",
        "hasGpus": ASKS_FOR_GPUS,
        "account": "has(object.spec.serviceAccountName) ? object.spec.serviceAccountName : ''",
        "sandbox": "has(object.spec.runtimeClassName) ? object.spec.runtimeClassName : ''",
        "images": _images("object"),
        "former": f"variables.isNew ? [] : {_images('oldObject')}",
        "belongs": f"[{', '.join(forms)}].exists(id, {_matches('id', gpu_requirements.identities(spec))})",
        "lacks": "\n+ ".join(lacks),
    }


def _applies(required: Sequence[Requirements]) -> str:
    return f"(variables.hasGpus ? {_is_in(required)} : {_is_in([item for item in required if item.all_pods])})"


def _is_in(required: Sequence[Requirements]) -> str:
    namespaces = [namespace for item in required for namespace in item.namespaces]
    return _matches("request.namespace", gpu_requirements.any_of(namespaces)) if namespaces else NEVER


def _sandbox(item: Requirements) -> str:
    classes = ", ".join(map(_text, item.runtime_classes))
    remedy = _text(f"': {gpu_requirements.sandbox_remedy(item)}")
    lack = f'"spec.runtimeClassName \'" + variables.sandbox + {remedy}'
    return f"(variables.isNew && {_applies([item])} && !(variables.sandbox in [{classes}]) ? [{lack}] : [])"
