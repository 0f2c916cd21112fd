"""Groups changes to a snapshot into a transaction that can be committed or rolled back."""

from dataclasses import dataclass, field

from scheduler.core.snapshot import snapshots


@dataclass(slots=True)
class SnapshotTransaction:
    """A list of reversible changes to a snapshot.

    The snapshot shows the changes at once, so that later decisions of the same plan see earlier ones. Until `commit`
    every change can be undone, newest first.

    Examples
    --------
    ::

        transaction = SnapshotTransaction(snapshot)
        mark = transaction.checkpoint()
        transaction.allocate(grant)
        transaction.rollback(mark)
    """

    snapshot: snapshots.Snapshot
    _undo_log: list[tuple[bool, snapshots.Grant]] = field(default_factory=list)

    def allocate(self, grant: snapshots.Grant) -> None:
        """Allocate a grant in the snapshot, and log the change for `rollback`."""
        self.snapshot.take(grant)
        self._undo_log.append((True, grant))

    def release(self, grant: snapshots.Grant) -> None:
        """Free a grant in the snapshot, and log the change for `rollback`."""
        self.snapshot.release(grant)
        self._undo_log.append((False, grant))

    def checkpoint(self) -> int:
        """Return a mark to which `rollback` can return."""
        return len(self._undo_log)

    def rollback(self, to_checkpoint: int = 0) -> None:
        """Undo every change made after `to_checkpoint`, newest first."""
        while len(self._undo_log) > to_checkpoint:
            taken, grant = self._undo_log.pop()
            if taken:
                self.snapshot.release(grant)
            else:
                self.snapshot.take(grant)

    def commit(self) -> None:
        """Keep the changes: they can't be undone any more."""
        self._undo_log.clear()
