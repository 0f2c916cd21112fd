"""The decision log: every event with its effects.

journals, lines, fleet_files -- write it
logs, former_constraints -- open a log of any release
ledger -- check its recorded effects against the invariants
replays -- compare it with today's decisions, or repeat it to the byte
gang_records -- find the history of one gang
"""
