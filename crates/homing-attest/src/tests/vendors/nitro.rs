//! Simulated Nitro documents.

use std::collections::BTreeMap;

use minicbor::Encode;
use minicbor::bytes::ByteVec;

use super::pki::Signer;
use super::{MEASURED, Machine, NOW, Provisioning, Variant};
use crate::nitro::{ES384_HEADER, signed_bytes};
use crate::producer::Request;

pub(super) fn provision(variant: Variant) -> Provisioning {
    let root = Signer::root("test.nitro-enclaves", &rcgen::PKCS_ECDSA_P384_SHA384);
    let zone = root.authority("zone");
    let crl = (variant == Variant::RevokedCertificate).then(|| root.crl(21, Some(&zone)));
    (vec![zone.leaf("enclave", Vec::new()), zone, root], crl.into_iter().collect())
}

pub(super) fn document(machine: &Machine, request: &Request) -> Vec<u8> {
    let bytes = |value: &[u8]| ByteVec::from(value.to_vec());
    let pcr0 = if machine.variant == Variant::Debug { 0 } else { MEASURED };
    let authorities: Vec<_> =
        machine.chain[1..].iter().rev().map(|signer| bytes(&signer.der())).collect();
    let map_of_nine = vec![0xa9];
    let payload = [
        map_of_nine,
        entry("module_id", "i-0-enc0"),
        entry("digest", "SHA384"),
        entry("timestamp", NOW.0),
        entry("pcrs", BTreeMap::from([(0, bytes(&[pcr0; 48])), (1, bytes(&[0; 48]))])),
        entry("certificate", bytes(&machine.chain[0].der())),
        entry("cabundle", authorities),
        entry("public_key", bytes(&request.public_key)),
        entry("user_data", bytes(&request.report_data)),
        entry("nonce", bytes(&request.nonce)),
    ]
    .concat();
    let signature = machine.chain[0].sign(&signed_bytes(&payload));
    let unprotected = BTreeMap::<u8, u8>::new();
    minicbor::to_vec((bytes(ES384_HEADER), unprotected, bytes(&payload), bytes(&signature)))
        .unwrap()
}

fn entry(key: &str, value: impl Encode<()>) -> Vec<u8> {
    [minicbor::to_vec(key).unwrap(), minicbor::to_vec(value).unwrap()].concat()
}
