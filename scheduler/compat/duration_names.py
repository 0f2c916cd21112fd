"""The constants with which release f5088670 parsed the durations of PodGroups."""

import re

from scheduler.common import durations

UNITS_S = {unit: size / durations.SECOND for unit, size in durations.GO_UNITS.items()}
AMOUNT = re.compile(rf"([0-9]{{1,10}}(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(UNITS_S)})")
