"""The one function that turns users' files into text, and the readers of each kind of file."""

import gzip
import io
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from scheduler.common import bad_input, saved_files
from scheduler.inputs import policies
from simulator.fleet import fleets

UNICODE = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")
FORMS = ("name,submit_s,duration_s,gpus,tenant\na,0,10,8,{}", "# {}\napiVersion: v1\n", '{{"items": [{{"a": "{}"}}]}}')
WESTERN = (
    "Zürich",
    "équipe",
    "Café",
    "à",
    "Größe",
    "“a” — €5",
    "20°C",
    "Ångström",
    "küçük",
    "þýðing",
    "„Ärger“",
    "«été»",
)


@given(st.sampled_from(FORMS), st.text(st.characters(categories=("L", "N", "P", "S")), max_size=8))
def test_utf_8_is_never_taken_for_another_encoding(form, name):
    assert saved_files.decode(form.format(name).encode(), "file") == form.format(name)


@pytest.mark.parametrize("encoding", [*UNICODE, "cp1252"])
def test_names_are_read_in_every_encoding(encoding):
    for name in WESTERN if encoding == "cp1252" else (*WESTERN, "наука", "研究", "Wrocław"):
        for text in (form.format(name) for form in FORMS):
            assert saved_files.decode(text.encode(encoding), "file") == text


def test_the_only_accent_of_a_large_file_is_found():
    text = "job,0,10,8,nlp\n" * 50_000 + "job,0,10,8,Zürich\n"
    assert saved_files.decode(text.encode("cp1252"), "file") == text


@pytest.mark.parametrize(
    "name",
    [
        *("наука".encode(encoding) for encoding in ("cp1251", "koi8-r")),
        *("研究".encode(encoding) for encoding in ("gbk", "big5", "shift_jis")),
        "연구".encode("euc-kr"),
        "ИИ".encode("cp1251"),
        "Łódź".encode("cp1250"),
        "modèle".encode() + " # café".encode("cp1252"),
    ],
)
def test_another_alphabet_or_a_mix_of_encodings_is_refused_with_its_line(name):
    with pytest.raises(bad_input.BadInput, match=r"jobs\.csv, line 2: .* save the file as UTF-8"):
        saved_files.decode(b"name,tenant\na," + name + b"\n", "jobs.csv")


@pytest.mark.parametrize("data", [b"", b"\x1f", b"plain" * 300_000], ids=len)
def test_a_stream_is_read_alike_with_and_without_gzip(data):
    for stored in (data, gzip.compress(data)):
        with saved_files.decompressed(stream := io.BytesIO(stored)) as contents:
            assert contents.read() == data
        assert not stream.closed


@pytest.mark.parametrize("encoding", ["utf-16", "cp1252"])
def test_a_fleet_and_a_policy_are_read_as_windows_saves_them(tmp_path, encoding):
    def saved(name, text):
        (tmp_path / name).write_bytes(f"# Zürich\n{text}".replace("\n", "\r\n").encode(encoding))
        return str(tmp_path / name)

    fleet = (Path(__file__).parents[1] / "released/0.6.0/documents/fleet.yaml").read_text()
    (tmp_path / "plain.yaml").write_text(fleet)
    assert [*fleets.read(saved("fleet.yaml", fleet)).nodes()] == [*fleets.read(str(tmp_path / "plain.yaml")).nodes()]
    assert policies.load(saved("policy.yaml", policies.text("muster"))) == policies.load("muster")
