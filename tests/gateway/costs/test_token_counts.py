"""The estimate of a request's input counts its text, but not the bytes of its media."""

import json

import pytest

from muster_gateway.costs import token_counts

DATA = "AB/+" * 25_000


@pytest.mark.parametrize(
    "part",
    [
        {"image_url": {"url": f"data:image/svg+xml;base64,{DATA}"}},
        {"audio_url": {"url": f"data:audio/webm;codecs=opus;base64,{DATA}"}},
        {"source": {"type": "base64", "data": DATA}},
        {"file_data": DATA},
        {"prompt_embeds": DATA},
    ],
)
@pytest.mark.parametrize("slash", ["/", "\\/"])
def test_each_medium_counts_the_same_beside_the_text(part, slash) -> None:
    body = json.dumps(["the " * 500, part, part]).replace("/", slash).encode()
    for shown in (body, body[:-1000]):
        assert 2500 <= token_counts.input_with_media(shown, "application/json") <= 2530


@pytest.mark.parametrize("part", [{"text": DATA}, {"data": "a word " * 9000}, {"text": f"data:;base64,{DATA} a word"}])
def test_text_is_no_medium(part) -> None:
    assert token_counts.input_with_media(json.dumps(part).encode(), "application/json") is None
