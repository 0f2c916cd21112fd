"""The scheduling pass: it walks the queue, and starts, preempts and moves gangs."""
