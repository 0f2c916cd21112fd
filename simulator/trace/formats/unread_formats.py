"""Recognises job records that cannot be read without guessing, and says how to get readable ones."""

import re

from simulator.trace import jobs
from simulator.trace.formats import slurm

TABLE = "write a CSV file with the header job_id,submit,start,end,user,gpus"
QSTAT = "a report of PBS's qstat, which is not read"
PBS_LOGS = "join the accounting logs instead: cat $PBS_HOME/server_priv/accounting/* > jobs.pbs"

FORMATS = (
    (
        r"^\W*(?:JOB_[A-Z_]+2?|EVENT_ADRSV_FINISH|MBD_START)\W+\d+\.\d",
        "a log of LSF, such as lsb.acct, which is not read",
        f"{TABLE}: the first five are the fields 4, 8, 11, 3 and 12 of each JOB_FINISH record, and bacct -u all -l -gpu"
        " shows the GPUs, which you add up over the job's hosts",
    ),
    (
        r"^(?:Accounting information about jobs|Job <\d+\S*>,|JOBID +USER +STAT +QUEUE)",
        "a report of LSF's bacct, bhist or bjobs, which is not read",
        TABLE,
    ),
    (r"^Job (?:Id: \d|id {2,}Name {2,}User)", QSTAT, PBS_LOGS),
    (
        r"^(?:[^:]*:){5}\d+:[^:]*:-?\d+:\d{10,13}:\d+:\d+:",
        "the accounting file of Grid Engine, which is not read",
        TABLE,
    ),
    (
        r"^(?:-- (?:MySQL|MariaDB) dump|/\*M?!\d|(?i:INSERT INTO) \S*job_table)",
        "an SQL dump, which is not read",
        f"export Slurm's job table with mysql --batch, or write the jobs with {slurm.COMMAND}",
    ),
    (
        r"^(?!JobId=).*\b(?:billing|cpu|gres/gpu[\w:.-]*)=\d|^\d[\d_+]*[| ].*\b(?:\d{4}-\d\d-\d\dT\d|COMPLETED|FAILED|RUNNING)",
        "records of Slurm's sacct without a header, so nothing says which column is which",
        f"add the fields of your --format as the first line, or export without --noheader: {slurm.COMMAND}",
    ),
)
"""A pattern for the first line that is no comment, what the file is, and the remedy."""

LINE = re.compile(r"^[ \t]*([^#\s].{0,2000})", re.M)


def refuse(file: str, head: str) -> None:
    """Raise `TraceError` if a text begins as one of the `FORMATS`."""
    first = LINE.search(head)
    for pattern, problem, remedy in FORMATS:
        if first and re.search(pattern, first[1]):
            raise jobs.TraceError(problem, file=file, remedy=remedy)
