//! Produces quotes and activates credentials with this machine's TPM.
//!
//! The AK is a primary key of the endorsement hierarchy. The TPM derives the same one every time,
//! so nothing is stored in the TPM or on disk, and a pin survives reinstallation.

use std::sync::{Mutex, PoisonError};

use data_encoding::HEXLOWER;

use super::Quote;
use super::tools::{Tools, TpmError};

const KEY_OPTIONS: &str = "-C e -g sha256 -G ecc256:ecdsa-sha256:null \
    -a fixedtpm|fixedparent|sensitivedataorigin|userwithauth|restricted|sign";
/// The NV indices of the RSA 2048 and P-256 certificates (TCG EK Credential Profile, low range).
const CERTIFICATE_INDICES: [(&str, &str); 2] = [("rsa", "0x01c00002"), ("ecc", "0x01c0000a")];

/// A TPM that is opened on first use. All methods block.
#[derive(Debug)]
pub struct Tpm {
    tcti: String,
    keys: Mutex<Option<Keys>>,
}

/// The keys' saved contexts, which stay valid until the TPM is reset.
#[derive(Debug)]
struct Keys {
    public: Vec<u8>,
    attestation_context: Vec<u8>,
    endorsement_context: Option<Vec<u8>>,
    /// The EK's algorithm and certificate.
    certificate: Option<(&'static str, Vec<u8>)>,
}

impl Tpm {
    /// The kernel's resource manager for the first TPM.
    pub const DEFAULT_TCTI: &str = "device:/dev/tpmrm0";

    /// Selects a TPM by its TCTI, such as `swtpm:port=2321`.
    #[must_use]
    pub fn new(tcti: String) -> Self {
        Self { tcti, keys: Mutex::new(None) }
    }

    /// Returns the TCTI.
    #[must_use]
    pub fn tcti(&self) -> &str {
        &self.tcti
    }

    /// Quotes all PCRs of the SHA-256 bank.
    ///
    /// # Errors
    /// Fails if the TPM or tpm2-tools is unavailable.
    pub fn quote(&self, qualifying_data: &[u8; 32]) -> Result<Quote, TpmError> {
        let data = HEXLOWER.encode(qualifying_data);
        let args = format!(
            "-c ak -g sha256 -l sha256:all -q {data} -m message -s signature -o pcrs -F values"
        );
        self.with_keys(|tools, keys| {
            tools.run_with_keys("quote", &args)?;
            Ok(Quote {
                key: keys.public.clone(),
                message: tools.read("message")?,
                signature: tools.read("signature")?,
                pcrs: tools.read("pcrs")?,
                certificate: keys.certificate.clone().map(|(_, der)| der),
            })
        })
    }

    /// Decrypts the challenge of a [`super::Credential`].
    ///
    /// # Errors
    /// Fails unless this TPM holds both keys that the credential was made for.
    pub fn activate(&self, challenge: &[u8]) -> Result<Vec<u8>, TpmError> {
        self.with_keys(|tools, keys| {
            keys.load_endorsement_key(tools)?;
            tools.write("challenge", challenge)?;
            tools.run("startauthsession", "--policy-session -S session")?;
            let activated = tools.run("policysecret", "-S session -c e").and_then(|()| {
                let args = "-c ak -C ek -i challenge -o secret -P session:session";
                tools.run_with_keys("activatecredential", args)
            });
            activated.and(tools.run("flushcontext", "session"))?;
            tools.read("secret")
        })
    }

    /// Runs one operation at a time, and repeats it with new contexts if the saved ones fail.
    fn with_keys<T>(
        &self,
        operation: impl Fn(&Tools, &mut Keys) -> Result<T, TpmError>,
    ) -> Result<T, TpmError> {
        let mut saved = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(device) = self.tcti.strip_prefix("device:") {
            // The system's error is clearer than that of the tools.
            std::fs::File::options().read(true).write(true).open(device)?;
        }
        let tools = Tools::new(&self.tcti)?;
        if let Some(keys) = saved.as_mut() {
            tools.write("ak", &keys.attestation_context)?;
            if let Ok(result) = operation(&tools, keys) {
                return Ok(result);
            }
        }
        operation(&tools, saved.insert(Keys::derive(&tools)?))
    }
}

impl Keys {
    fn derive(tools: &Tools) -> Result<Self, TpmError> {
        tools.run_with_keys("createprimary", &format!("{KEY_OPTIONS} -c ak -f tpmt -o public"))?;
        let certificate = CERTIFICATE_INDICES.iter().find_map(|(algorithm, index)| {
            tools.run("nvread", &format!("{index} -o certificate")).ok()?;
            let stored = tools.read("certificate").ok()?;
            // Some manufacturers pad the index.
            let (padding, _) = x509_parser::parse_x509_certificate(&stored).ok()?;
            Some((*algorithm, stored[..stored.len() - padding.len()].to_vec()))
        });
        let (public, attestation_context) = (tools.read("public")?, tools.read("ak")?);
        Ok(Self { public, attestation_context, endorsement_context: None, certificate })
    }

    fn load_endorsement_key(&mut self, tools: &Tools) -> Result<(), TpmError> {
        match (&self.endorsement_context, &self.certificate) {
            (Some(context), _) => tools.write("ek", context),
            (None, Some((algorithm, _))) => {
                tools.run_with_keys("createek", &format!("-G {algorithm} -c ek"))?;
                self.endorsement_context = Some(tools.read("ek")?);
                Ok(())
            }
            (None, None) => Err(TpmError::Certificate("the TPM has none".into())),
        }
    }
}
