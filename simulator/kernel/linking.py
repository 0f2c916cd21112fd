"""Shortens compilation: LLVM optimises each top-level loop only once, together with everything that it calls.

By itself, numba does both for every function, each time with a copy of all functions below it. The placement search
would be compiled a dozen times. The methods that are overridden here are private to numba: if it stops calling them,
compilation is slower and the results are the same. If `check` fails, the simulator uses the NumPy engine.
"""

import contextlib
from typing import Any

from numba.core import codegen, compiler, registry

# numba has no annotations for these.
_codegen: Any = codegen
_compiler: Any = compiler
_target: Any = registry.cpu_target
_Library: Any = _codegen.JITCodeLibrary
_Compiler: Any = _compiler.Compiler
_llvm = _codegen.ll


class _Part(_Library):  # type: ignore[misc]
    """A function that only compiled code calls. Its callers link it unoptimised, and it gets no machine code."""

    def _optimize_final_module(self) -> None:
        self._shared_module = self._final_module.clone()
        _relink(self._shared_module, "external", "linkonce_odr")
        _relink(self._final_module, "external", "internal")
        passes = _llvm.create_new_module_pass_manager()
        passes.add_global_dead_code_eliminate_pass()
        passes.run(self._final_module, self._codegen._module_pass_manager()[1])


class _Whole(_Library):  # type: ignore[misc]
    """A loop with its parts. They are made private to it, so that LLVM drops the arguments that they do not read."""

    def _optimize_final_module(self) -> None:
        _relink(self._final_module, "linkonce_odr", "internal")
        tuning = _llvm.create_pipeline_tuning_options(speed_level=2)
        # Most loops go over the eight GPUs of a node. Unrolling and vectorising them is slow to compile.
        tuning.loop_unrolling = tuning.loop_interleaving = tuning.loop_vectorization = False
        builder = _llvm.create_pass_builder(self._codegen._tm, tuning)
        passes = builder.getModulePassManager()
        passes.add_refprune_pass()
        passes.run(self._final_module, builder)


def _relink(module: Any, before: str, after: str) -> None:
    for function in module.functions:
        if not function.is_declaration and function.linkage.name == before:
            function.linkage = after


def check() -> None:
    """Optimise two empty libraries. That raises if numba or llvmlite has changed a name or signature that they use."""
    for kind in (_Part, _Whole):
        _new_library(kind, _target.target_context, "check")._optimize_final_module()


def _new_library(kind: Any, context: Any, name: str) -> Any:
    library = kind(context.codegen(), name)
    library.enable_object_caching()
    return library


class WholeCompiler(_Compiler):  # type: ignore[misc]
    """The ``pipeline_class`` for a function that Python calls."""

    library: Any = _Whole

    def define_pipelines(self) -> Any:
        """Return numba's own passes, which then fill our kind of library."""
        with contextlib.suppress(AttributeError):  # `check` has no compiler's state; numba then makes its own library
            self.state.library = _new_library(self.library, self.state.targetctx, self.state.func_id.func_qualname)
        return super().define_pipelines()


class PartCompiler(WholeCompiler):
    """The ``pipeline_class`` for a function that only compiled code calls."""

    library = _Part
