"""Passes named tuples between compiled functions by reference.

numba passes a tuple field by field, with seven words for each array. The state of a replay has over a thousand words,
and the code that copied them at each call took most of the compiler's time.
"""

from typing import Any

import numba.extending
from numba.core import cgutils, imputils, types
from numba.core.typing import templates

# numba has no annotations for these.
_api: Any = numba.extending
_types: Any = types
_templates: Any = templates
# These are looked up here, so that a missing one fails the import and not a compilation.
_NamedTuple: Any = _types.BaseNamedTuple
_address_of: Any = cgutils.gep_inbounds
_stack_copy: Any = cgutils.alloca_once_value
_borrowed: Any = imputils.impl_ret_borrowed


class _Reference(_types.Type):  # type: ignore[misc]
    def __init__(self, target: Any) -> None:
        self.target = target
        super().__init__(f"reference({target})")

    @property
    def mangling_args(self) -> tuple[str, tuple[()]]:
        return self.target.instance_class.__name__, ()


class _Pointer(_api.models.PrimitiveModel):  # type: ignore[misc]
    def __init__(self, models: Any, reference: _Reference) -> None:
        super().__init__(models, reference, models.lookup(reference.target).get_value_type().as_pointer())


class _Fields(_templates.AttributeTemplate):  # type: ignore[misc]
    key = _Reference

    def generic_resolve(self, reference: _Reference, name: str) -> Any:
        field = dict(zip(reference.target.fields, reference.target.types, strict=True)).get(name)
        return _Reference(field) if isinstance(field, _NamedTuple) else field


def _field(context: Any, builder: Any, reference: _Reference, pointer: Any, name: str) -> Any:
    index = reference.target.fields.index(name)
    field, address = reference.target.types[index], _address_of(builder, pointer, 0, index)
    if isinstance(field, _NamedTuple):
        return address
    return _borrowed(context, builder, field, builder.load(address))


def _on_the_stack(_: Any, target: Any) -> Any:
    return _Reference(target)(target), lambda _, builder, __, values: _stack_copy(builder, values[0])


_api.register_model(_Reference)(_Pointer)
_api.infer_getattr(_Fields)
_api.lower_getattr_generic(_Reference)(_field)

to = _api.intrinsic(_on_the_stack)
"""Returns a reference that has the fields of a named tuple. It keeps nothing alive, so it is only for the arguments of a
function that Python calls, and must not be returned."""
