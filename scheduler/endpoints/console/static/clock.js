// The scheduler's time, since the clock of this machine may be wrong.

const TOLERATED_MS = 30_000; // so old may an answer be, and ages must not jump with that

let aheadMs = 0;

/** Take the time at which the scheduler has answered. */
export function set(time) {
  const seenMs = Date.parse(time) - Date.now();
  if (Math.abs(seenMs - aheadMs) > TOLERATED_MS) aheadMs = seenMs;
}

export const now = () => Date.now() + aheadMs;
