"""The same scenarios on each source of devices, and the cards of accelerator.muster.dev in particular."""
