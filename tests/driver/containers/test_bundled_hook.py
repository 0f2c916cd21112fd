"""The driver copies the hook of its image to the host, and the files of prepared claims name one that can run."""

import json
from dataclasses import replace

import pytest

from dra_driver import ownership_facts
from dra_driver.containers import cdi_hooks
from tests.driver import host, objects
from tests.testbed import bodies


class Site:
    """A node whose driver has an image with the hook, once `upgrade` was called."""

    def __init__(self, node, patch):
        self.node, self.patch, self.plain, self.apart = node, patch, host.parts, set()
        self.bundled = cdi_hooks.Bundled(node.root / "image", node.plugins / "bin")

    def upgrade(self, release):
        host.with_files(self.bundled.source, dict.fromkeys((cdi_hooks.NAME, cdi_hooks.LDCONFIG), release))

        def parts(*args, **more):
            made = self.plain(*args, **more)
            source = replace(made.container, files=replace(made.container.files, bundled=self.bundled))
            return replace(made, container=source, user_namespace_claims=lambda: frozenset(self.apart))

        self.patch.setattr(host, "parts", parts)

    def programs(self):
        (file,) = self.node.cdi.glob("*")
        return {hook["path"] for hook in json.loads(file.read_text())["containerEdits"].get("hooks", ())}

    async def prepare(self):
        async with self.node.kubelet() as calls:
            wanted = self.node.claims.add(objects.claim(1, "gpu-0"))
            answer = (await calls.prepare(wanted))[wanted.uid]
            assert answer.error == ""
            return [list(device.cdi_device_ids) for device in answer.devices]


@pytest.fixture
def site(make_node, monkeypatch):
    return Site(make_node(), monkeypatch)


async def test_a_claim_of_a_release_without_the_hook_gets_it_and_keeps_its_names(site):
    async with site.node.driver():
        names = await site.prepare()
    assert site.programs() == set()
    copy = site.bundled.folder / cdi_hooks.NAME
    for release in ("first", "second"):
        site.upgrade(release)
        async with site.node.driver() as driver:
            assert site.programs() == {str(copy)} and copy.read_text() == release
            assert await site.prepare() == names
            copy.unlink()
            await driver.recovery.mend()
            assert copy.read_text() == release and site.programs() == {str(copy)}


async def test_a_hook_that_cannot_be_copied_is_reported_and_done_without(site):
    site.upgrade("first")
    host.with_files(site.node.plugins, {"bin": "no folder"})
    async with site.node.driver():
        await site.prepare()
        assert site.programs() == set() and "HookNotInstalled" in dict(site.node.events)


async def test_a_pod_with_its_own_user_namespace_gets_no_program_of_the_kubelets_folder(site):
    pod = bodies.pod("apart", hostUsers=False, resourceClaims=[{"name": "a", "resourceClaimName": "claim-1"}])
    pod["metadata"] |= {"namespace": "default", "uid": "1"}
    assert ownership_facts.of_pod(pod).in_user_namespace
    site.upgrade("first")
    host.with_files(site.node.root, {cdi_hooks.HOOK_PROGRAM: "#!/bin/sh\n"})
    async with site.node.driver() as driver:
        await site.prepare()
        site.apart.add(("default", "claim-1"))
        await driver.recovery.mend()
        assert site.programs() == {str(site.node.root / cdi_hooks.HOOK_PROGRAM)}
