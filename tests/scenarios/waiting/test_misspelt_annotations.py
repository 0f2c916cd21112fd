"""A misspelt annotation of a gang is an Event, also where no webhook has seen it and while the gang waits."""

from pathlib import Path

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.support import live

MISSPELT = {"muster.dev/requierd-level": "rack"}
EARLY_GROUP = "pod-group.scheduling.sigs.k8s.io/name"


async def test_the_annotation_that_was_meant_is_named(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        waiting = live.pod("w-0", "g", 2)
        waiting["metadata"]["annotations"] |= MISSPELT
        await home.create(waiting, live.pod("w-1", "g", 2))
        metadata = {"name": "train", "annotations": MISSPELT}
        job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {"parallelism": 1}}
        made = await home.api.create(paths.of("batch/v1", "jobs", "default"), job)
        pod = live.pod("train-0", claim="one")
        pod["metadata"]["labels"] = {"batch.kubernetes.io/job-name": "train", EARLY_GROUP: "work"}
        pod["metadata"]["ownerReferences"] = [
            {
                "apiVersion": "batch/v1",
                "kind": "Job",
                "name": "train",
                "uid": made["metadata"]["uid"],
                "controller": True,
            }
        ]
        alone = live.pod("alone", claim="one")
        alone["metadata"]["annotations"] = {"scheduling.k8s.io/group-name": "ring"}
        await home.create(pod, alone)

        async def notes() -> dict[str, str] | None:
            events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
            unread = [(e["regarding"]["name"], e["note"]) for e in events if e["reason"] == "AnnotationNotRead"]
            notes = {name: note for name, note in unread if EARLY_GROUP not in note}
            of_job = any(name == "train" and EARLY_GROUP in note for name, note in unread)
            return notes if of_job and {"w-0", "train", "alone"} <= notes.keys() else None

        said = await home.until(notes)
        assert said.pop("alone").startswith("scheduling.k8s.io/group-name does not form a gang in Muster")
        for note in said.values():
            assert f"did you mean {names.REQUIRED_LEVEL}?" in note


async def test_a_pod_that_asks_for_a_share_in_the_words_of_kai_is_told_that_its_claim_counts(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        pod = live.pod("half", claim="one")
        pod["metadata"]["annotations"] = {"gpu-fraction": "0.5"}
        await home.create(pod)
        await home.bound("half")

        async def notes() -> list[str]:
            events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
            return [event["note"] for event in events if event["reason"] == "AnnotationNotRead"]

        [note] = await home.until(notes)
        assert note.startswith("annotation gpu-fraction has no effect without KAI")
