"""Verifies agent cards with the official SDK: `a2a_verify.py PUBLIC-KEY-HEX CARD-JSON…`."""

import json
import sys

from a2a.client.card_resolver import parse_agent_card
from a2a.utils.signing import create_signature_verifier
from jwt import PyJWK
from jwt.utils import base64url_encode

key = PyJWK({"kty": "OKP", "crv": "Ed25519", "x": base64url_encode(bytes.fromhex(sys.argv[1])).decode()})
verify = create_signature_verifier(lambda _kid, _jku: key, ["EdDSA"])
for card in sys.argv[2:]:
    verify(parse_agent_card(json.loads(card)))
    print("verified")
