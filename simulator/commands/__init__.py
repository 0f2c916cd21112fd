"""The commands of ``muster-sim``, one in each file. `console` and `inputs` have the output and options that they share."""
