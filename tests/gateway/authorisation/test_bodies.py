"""What a body asks for; nothing where servers could disagree."""

import json

import pytest
from hypothesis import given, strategies

from muster_gateway.authorisation import bodies

JSON, ENCODED, PARTS = "application/json", "application/x-www-form-urlencoded", "multipart/form-data; boundary=b"


def said(content: bytes, kind: str = JSON, method: str = "POST", **headers: str) -> bodies.Body:
    """Return what is read of a body that Envoy calls whole."""
    sent = {"content-type": kind, "x-envoy-auth-partial-body": "false", "content-length": str(len(content))}
    return bodies.handed_over(content, method, sent | {name.replace("_", "-"): text for name, text in headers.items()})


@pytest.mark.parametrize(
    ("text", "model", "tool"),
    [
        ('{"model": "llama", "messages": [{"role": "user", "content": "the \\"model\\" is fine"}]}', "llama", ""),
        ('{"messages": [{"name": "a", "Name": "b"}], "model": "llama"}', "llama", ""),
        ('{"model": "ll\\u0061ma"}', "llama", ""),
        (
            '{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "pay", "arguments": {"Name": 1}}}',
            "",
            "pay",
        ),
        ('{"jsonrpc": "2.0", "method": "tools/list"}', "", ""),
        ("", "", ""),
        (" " * (1 << 20), None, None),  # Envoy may have more of it, though it says that the body is whole
        ("[]", None, None),
        ("model=llama", None, None),
        ('{"model": "cheap", "model": "secret"}', None, None),
        ('{"model": "cheap", "Model": "secret"}', None, None),
        ('{"Model": "secret"}', None, None),
        ('{"model": "cheap", "mod\\u0065l": "secret"}', None, None),
        ('{"model": ["secret"]}', None, None),
        ('{"method": "tools/call", "params": {"name": "read", "name": "pay"}}', None, None),
        ('{"method": "tools/call", "params": {"name": "read"}, "Params": {"name": "pay"}}', None, None),
        ('{"method": "tools/call", "params": []}', None, None),
        ("[" * 100_000, None, None),
    ],
)
def test_model_and_tool(text, model, tool) -> None:
    body = said(text.encode())
    assert (body.ambiguous != "") == (model is None)
    if model is not None:
        assert (body.model, body.tool) == (model, tool)


@pytest.mark.parametrize("cut", [{"x_envoy_auth_partial_body": "true"}, {"content_length": "5000000"}])
@pytest.mark.parametrize("content", [b'{"model": "llama"', b'{"model": "llama"}', b"model=llama"])
def test_a_body_that_was_cut_names_nothing_but_the_remedy(content, cut) -> None:
    """Envoy may call a body whole that fills its buffer to the last byte."""
    body = said(content, **cut)
    assert (body.model, "raise with_request_body.max_request_bytes" in body.ambiguous) == ("", True)


@pytest.mark.parametrize(("method", "sent"), [("GET", {"upgrade": "websocket"}), ("CONNECT", {})])
def test_what_is_sent_on_an_upgraded_connection_is_not_known(method, sent) -> None:
    assert "WebSocket" in bodies.handed_over(b"", method, sent).ambiguous


def part(value: str, head: str = 'Content-Disposition: form-data; name="model"') -> str:
    return f"--b\r\n{head}\r\n\r\n{value}\r\n"


FILE = part("RIFF\0\n--", 'Content-Disposition: form-data; name="file"; filename="a b.wav"\r\nContent-Type: audio/wav')
OTHER = part("verbose_json", "content-disposition: form-data; name=response_format")
END = "--b--\r\n"


@pytest.mark.parametrize(
    ("form", "model"),
    [
        (part("whisper") + FILE + OTHER + END, "whisper"),
        (
            FILE
            + part("whisper", "Content-Type: text/plain; charset=utf-8\r\nContent-Disposition: form-data; name=model")
            + END,
            "whisper",
        ),
        (FILE + OTHER + END, ""),
        (END, ""),
        (part("cheap") + part("secret") + END, None),
        (part("cheap") + part("secret", 'Content-Disposition: form-data; name="Model"') + END, None),
        (part("cheap") + part("secret", 'Content-Disposition: form-data; name="model[]"') + END, None),
        (part("cheap") + part("secret", "Content-Disposition: form-data; name*=utf-8''model") + END, None),
        (part("cheap") + part("x", 'Content-Disposition: form-data; name="x"; name="model"') + END, None),
        (
            part("cheap")
            + part("x", 'Content-Disposition: form-data; name="x"\r\nContent-Disposition: form-data; name="model"')
            + END,
            None,
        ),
        (
            part("c2VjcmV0", 'Content-Disposition: form-data; name="model"\r\nContent-Transfer-Encoding: base64') + END,
            None,
        ),
        (
            part('"secret"', 'Content-Disposition: form-data; name="model"\r\nContent-Type: application/json') + END,
            None,
        ),
        (part("secret", 'Content-Disposition: form-data; name="model"; filename="x"') + END, None),
        (part("secret ") + END, None),
        (part("cheap").replace("cheap", "cheap\n" + part("secret").rstrip()) + END, None),
        (part("cheap"), None),
        (part("cheap") + END + part("secret"), None),
        (part("cheap").replace("\r\n", "\n") + END, None),
    ],
)
def test_the_model_of_a_form_in_parts(form, model) -> None:
    body = said(form.encode(), PARTS)
    assert (body.model, body.ambiguous == "") == (model or "", model is not None), body


@pytest.mark.parametrize(
    "kind", [JSON, "", "multipart/form-data", "multipart/form-data; boundary=c", f"{PARTS}, {PARTS}"]
)
def test_a_form_needs_the_boundary_of_its_type(kind) -> None:
    assert said((part("cheap") + END).encode(), kind).ambiguous


@pytest.mark.parametrize(
    ("parameters", "boundary"),
    [
        (";charset=UTF-8;boundary=b", "b"),
        ("; boundary=b; charset=ISO-8859-1", "b"),
        ('; charset="utf-8"; Boundary="b";', "b"),
        ('; boundary="----=_Part_0_1.2"', "----=_Part_0_1.2"),
        ('; boundary="===1 (a), b=="', "===1 (a), b=="),
        ("; boundary=a/b==", "a/b=="),
    ],
)
@pytest.mark.parametrize("margin", ["", "\r\n"])
def test_a_form_with_one_reading_passes(parameters, boundary, margin) -> None:
    form = (margin + part("whisper") + FILE + END + margin).replace("--b", f"--{boundary}")
    assert said(form.encode(), f"multipart/form-data{parameters}").model == "whisper"


@pytest.mark.parametrize(
    ("name", "passes"),
    [
        *((name, True) for name in ('"call; part 2.wav"', r'"a \"b\".wav"', r'"C:\a\à.wav"', '"name=a"; size=4')),
        *((name, False) for name in ('"a; name=model"', r'"a\"; name=\"model"', r'"a\"; name="model"', '"a;NAME*=b"')),
    ],
)
def test_a_file_name_passes_unless_it_can_name_a_field(name, passes) -> None:
    form = part("whisper") + FILE.replace('"a b.wav"', name) + END
    assert said(form.encode(), PARTS).model == ("whisper" if passes else "")


@pytest.mark.parametrize("sign", [",", ";", " ", "="])
def test_a_boundary_that_servers_may_cut_is_refused(sign) -> None:
    """The file would then hold a field for them."""
    whole, cut = (part("cheap") + FILE).replace("--b\r\n", f"--b{sign}c\r\n"), part("secret")
    form = f"{whole}--b{sign}c\r\n{FILE.partition('--b')[2].lstrip()}{cut}--b{sign}c--\r\n"
    assert said(form.encode(), f'multipart/form-data; boundary="b{sign}c"').ambiguous


@pytest.mark.parametrize(
    ("content", "model"),
    [
        ("grant_type=password&user=ada%26model", ""),
        ("model=ll%61ma&n=1", "llama"),
        ('{"model": "llama", "prompt": "a&b; c=d"}', "llama"),
        ("model=cheap&model=secret", None),
        ("model=cheap&mod%65l=secret", None),
        ("model=cheap;model=secret", None),
        ("a=1;model=secret", None),
        ("Model=secret", None),
        ('{"model": "cheap", "prompt": "&model=secret"}', None),
        ('{"model": "secret"}&model=cheap', None),
    ],
)
def test_the_model_of_an_encoded_form(content, model) -> None:
    """Clients such as curl call their JSON a form, and some servers read it all the same."""
    body = said(content.encode(), ENCODED)
    assert (body.model, body.ambiguous == "") == (model or "", model is not None), body


def test_an_encoded_form_without_a_length_may_go_on_with_another_model() -> None:
    form = b"model=cheap&prompt=" + b"x" * bodies.LEAST_SHOWN
    assert said(form, ENCODED).model == "cheap"
    assert "send JSON" in said(form, ENCODED, content_length="").ambiguous


@given(
    pairs=strategies.lists(
        strategies.tuples(
            strategies.sampled_from(["model", "Model", "user", "mod\\u0065l"]), strategies.sampled_from("abc")
        ),
        max_size=4,
    )
)
def test_all_parsers_agree_on_what_is_accepted(pairs) -> None:
    """One takes the first key, one the last, one any case: whatever passes means the same to each."""
    text = "{" + ", ".join(f'"{key}": "{value}"' for key, value in pairs) + "}"
    body = said(text.encode())
    if not body.ambiguous:
        items = json.loads(text, object_pairs_hook=list)
        readings = {
            next((value for key, value in items if key == "model"), ""),
            next((value for key, value in reversed(items) if key == "model"), ""),
            next((value for key, value in reversed(items) if key.lower() == "model"), ""),
        }
        assert readings == {body.model}


@given(
    text=strategies.text(),
    kind=strategies.sampled_from([JSON, ENCODED, PARTS, ""]),
    begin=strategies.sampled_from(["", "--b"]),
)
def test_any_text_is_answered(text, kind, begin) -> None:
    said((begin + text).encode("utf-8", "surrogatepass"), kind)
