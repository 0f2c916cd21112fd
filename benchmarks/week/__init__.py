"""Ordinary weeks of a shared cluster under the installed scheduler, beside three models of Kueue.

`demand` draws a week for one of the `clusters`. `lived` plays it on the scenarios' API server, where the `checker`
watches. `replays` plays it on the decision machine alone, which is fast enough for many draws.
"""
