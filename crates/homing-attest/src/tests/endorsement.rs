//! Certificate chains that are stored in the TPM, with swtpm.

use homing_testing::swtpm::Swtpm;
use rcgen::{ExtendedKeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm};

use super::NOW;
use super::vendors::pki::Signer;
use crate::tpm::{Credential, Tpm};

struct Point(Vec<u8>);

impl PublicKeyData for Point {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

#[test]
fn the_tpm_supplies_the_authorities_between_its_key_and_a_trusted_root() {
    let Some(swtpm) = Swtpm::start() else { return };
    swtpm.run("tpm2_createek -G ecc -c ek -u public");
    let public = std::fs::read(swtpm.path("public")).unwrap();
    let xy = public.last_chunk::<66>().unwrap();
    let key = Point([&[4][..], &xy[..32], &xy[34..]].concat());
    let root = Signer::root("maker", &PKCS_ECDSA_P256_SHA256);
    let firmware = root.authority("firmware");
    let chip = firmware.authority("chip");
    let chain = [chip.der(), firmware.der(), vec![0xff; 9]].concat();
    swtpm.store("0x01c00100", &chain[..500]);
    swtpm.store("0x01c00101", &chain[500..]);
    let with_purpose = |purpose| {
        swtpm.tool("tpm2_nvundefine", &["0x01c0000a", "-C", "p"]);
        swtpm.store("0x01c0000a", &chip.certify(&key, purpose));
        let tpm = Tpm::new(swtpm.tcti());
        (tpm.quote(&[1; 32]).unwrap(), tpm)
    };
    let challenge = |quote, root: &Signer| Credential::new(NOW, quote, &[root.der()], [7; 32]);

    let (quote, tpm) = with_purpose(ExtendedKeyUsagePurpose::Other(vec![2, 23, 133, 8, 1]));
    let credential = challenge(&quote, &root).unwrap();
    assert!(credential.accepts(&tpm.activate(credential.challenge()).unwrap()));

    let (server, _) = with_purpose(ExtendedKeyUsagePurpose::ServerAuth);
    let stranger = Signer::root("stranger", &PKCS_ECDSA_P256_SHA256);
    for (quote, root, reason) in
        [(&quote, &stranger, "not a trusted root"), (&server, &root, "another purpose")]
    {
        let error = challenge(quote, root).err().unwrap().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
