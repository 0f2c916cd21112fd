"""Tables as people and spreadsheets save them: the same jobs, or a message that names the cause."""

import io
import zipfile
from pathlib import Path

import pytest

from simulator.trace import jobs, traces

PLAIN = "name,submit_s,duration_s,gpus,tenant\npretrain,0,16200.5,8,nlp\nnotebook,600,3600,1,vision\n"
ROWS = PLAIN.splitlines()


def read(folder: Path, content: str | bytes) -> jobs.Trace:
    path = folder / "jobs.csv"
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return traces.read(path)


def facts(trace: jobs.Trace) -> list[object]:
    tenants = [trace.tenants[tenant] for tenant in trace.tenant]
    return [trace.names.tolist(), trace.submit_s.tolist(), trace.duration_s.tolist(), trace.gpus().tolist(), tenants]


SAME = {
    "semicolons and decimal commas": PLAIN.replace(",", ";").replace(".", ","),
    "thousands with points": PLAIN.replace(",", ";").replace("16200.5", "16.200,5"),
    "quoted thousands": PLAIN.replace("16200.5", '"16,200.5"'),
    "tabs": PLAIN.replace(",", "\t"),
    "old Mac line ends": PLAIN.replace("\n", "\r"),
    "UTF-16": PLAIN.encode("utf-16"),
    "UTF-16 without mark": PLAIN.encode("utf-16-le"),
    "a title": f"Jobs of June\n\n{PLAIN}",
    "export details": f"Exported by,ada\nOn,2026-06-01\n{PLAIN}",
    "empty rows": PLAIN.replace("notebook", "\n,,,,\n  \nnotebook") + ",,,,\n\n",
    "a separator more": "".join(f"{row},\n" for row in ROWS),
    "numbered rows": "".join(f"{row}\n" for row in (f",{ROWS[0]}", f"0,{ROWS[1]}", f"1,{ROWS[2]}")),
    "names written otherwise": PLAIN.replace("submit_s", " Submit S ").replace("gpus", "GPUs"),
    "blanks after separators": PLAIN.replace(",", ", "),
    "Excel's line for the separator": "sep=;\n" + PLAIN.replace(",", ";"),
    "a column of remarks": "".join(
        f"{row},{word}\n" for row, word in zip(ROWS, ("remark", "ask ada", ""), strict=True)
    ),
    "a code fence": f"```csv\n{PLAIN}```\n",
    "a total": PLAIN + "Total,600,19800.5,9,\n",
    "dates": PLAIN.replace(",0,", ",2026-11-02T09:00:00Z,").replace(",600,", ",2026-11-02T10:10:00+01:00,"),
    "local dates": PLAIN.replace(",0,", ",28.11.2026 09:00,").replace(",600,", ",28.11.2026 09:10,"),
    "Unix milliseconds": PLAIN.replace(",0,", ",1793610000000,").replace(",600,", ",1793610600000,"),
    "clock times": PLAIN.replace("3600", "1:00:00").replace("16200.5", "0-04:30:00.5"),
}


@pytest.mark.parametrize("form", SAME)
def test_ordinary_tables_give_the_same_jobs(tmp_path: Path, form: str) -> None:
    expected, got = facts(read(tmp_path, PLAIN)), facts(read(tmp_path, SAME[form]))
    if form == "Unix milliseconds":
        expected[1] = [1793610000.0, 1793610600.0]
    assert got == expected


REFUSED = {
    "day and month": (PLAIN.replace(",0,", ",01/02/2026,").replace(",600,", ",02/03/2026,"), "write the year first"),
    "thousand or fraction": (PLAIN.replace("16200.5", "5").replace("3600", '"3,600"'), "write it without the comma"),
    "hours or minutes": (PLAIN.replace("3600", "4:30"), "not a number from 0 to .*, got '4:30'"),
    "day numbers": (
        PLAIN.replace(",0,", ",46328.375,").replace(",600,", ",46328.382,"),
        "give the column a date format",
    ),
    "a nearly right name": (PLAIN.replace("tenant", "tenants"), "did you mean tenant"),
    "another alphabet": (PLAIN.replace("nlp", "наука").encode("cp1251"), "line 2: bytes that are not UTF-8"),
}


@pytest.mark.parametrize("form", REFUSED)
def test_what_can_be_read_in_two_ways_is_refused(tmp_path: Path, form: str) -> None:
    content, words = REFUSED[form]
    with pytest.raises(jobs.TraceError, match=words):
        read(tmp_path, content)


def test_names_from_western_excel_keep_their_accents_and_a_note_says_so(tmp_path: Path) -> None:
    trace = read(tmp_path, PLAIN.replace("nlp", "Zürich").encode("cp1252"))
    assert trace.tenants == ("Zürich", "vision")
    assert any("Windows-1252" in note for note in trace.notes)


def test_what_was_left_out_is_noted(tmp_path: Path) -> None:
    notes = read(tmp_path, SAME["a total"]).notes
    assert notes == ("line 4 was left out: it sums up the others",)
    assert "not used: remark" in "".join(read(tmp_path, SAME["a column of remarks"]).notes)


@pytest.mark.parametrize(
    "line", [b"the quick brown fox,1,2,3\n", b"\0" * 64, b"x", b"; " * 8 + b"\n", b"[" * 64, b"\n"]
)
def test_junk_is_refused_after_its_beginning(tmp_path: Path, line: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "junk.csv"
    with path.open("wb") as stream:
        stream.write(line * ((2 << 20) // len(line)))
        stream.truncate(2 << 30)
    monkeypatch.setattr(Path, "read_bytes", lambda _: pytest.fail("the whole file was read"))
    with pytest.raises(jobs.TraceError):
        traces.read(path)


PARTS = {
    "[Content_Types].xml": (
        '<Types xmlns="http://schemas.openxmlformats.org/package/2006/content-types">'
        '<Default Extension="xml" ContentType="application/xml"/>'
        '<Default Extension="rels" ContentType="application/vnd.openxmlformats-package.relationships+xml"/></Types>'
    ),
    "_rels/.rels": (
        '<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships"><Relationship Id="r1" '
        'Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/officeDocument" '
        'Target="xl/workbook.xml"/></Relationships>'
    ),
    "xl/_rels/workbook.xml.rels": (
        '<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships"><Relationship Id="r1" '
        'Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/worksheet" '
        'Target="worksheets/sheet1.xml"/></Relationships>'
    ),
    "xl/workbook.xml": (
        '<workbook xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main" '
        'xmlns:r="http://schemas.openxmlformats.org/officeDocument/2006/relationships">'
        '<sheets><sheet name="Jobs" sheetId="1" r:id="r1"/></sheets></workbook>'
    ),
}


def workbook(table: str) -> bytes:
    """Return a workbook with a title, an empty row and a table."""

    def cell(words: str) -> str:
        if words.replace(".", "").isdecimal():
            return f"<c><v>{words}</v></c>"
        return f'<c t="inlineStr"><is><t>{words}</t></is></c>'

    lines = ["Jobs of June", "", *table.splitlines()]
    rows = "".join(f"<row>{''.join(map(cell, line.split(',')))}</row>" for line in lines)
    sheet = (
        f'<worksheet xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"><sheetData>{rows}</sheetData>'
    )
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, text in (PARTS | {"xl/worksheets/sheet1.xml": f"{sheet}</worksheet>"}).items():
            archive.writestr(name, text)
    return packed.getvalue()


def test_a_workbook_is_read_like_its_table(tmp_path: Path) -> None:
    assert facts(read(tmp_path, workbook(PLAIN))) == facts(read(tmp_path, PLAIN))
    with pytest.raises(jobs.TraceError, match="line 4, field submit_s: "):
        read(tmp_path, workbook(PLAIN.replace("pretrain,0", "pretrain,soon")))
    with pytest.raises(jobs.TraceError, match="not a workbook"):
        read(tmp_path, workbook(PLAIN)[:200])


def test_columns_may_be_named_in_other_letter_case_and_ids_have_a_point(tmp_path: Path) -> None:
    path = tmp_path / "jobs.csv"
    path.write_text("CASE,Came,Took,CARDS\n201.0,0,60,8\n202.0,5,60,1\n")
    columns = {"name": "case", "submit": "came", "duration": "took", "gpus": "Cards"}
    trace = traces.read(path, traces.Options(columns=columns))
    assert trace.names.tolist() == ["201", "202"] and trace.gpus().tolist() == [8, 1]


def test_a_column_of_waits_stands_for_the_starts(tmp_path: Path) -> None:
    rows = "job_id,submit_time,{},run_time,gpu_num,node_num\na,100,{},3600,16,2\nb,700,{},600,1,1\n"
    by_wait = read(tmp_path, rows.format("wait_time", 50, 0))
    by_start = read(tmp_path, rows.format("start_time", 150, 700))
    assert facts(by_wait) == facts(
        by_start
    ) and by_wait.recorded_wait_s.tolist() == by_start.recorded_wait_s.tolist() == [50, 0]
    [taken] = (note for note in by_wait.notes if note.startswith("columns were taken"))
    assert "wait=wait_time" in taken and "node_num" not in taken
