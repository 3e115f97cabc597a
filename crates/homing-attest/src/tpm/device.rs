//! Produces quotes and activates credentials with this machine's TPM.
//!
//! The AK is a primary key of the endorsement hierarchy. The TPM derives the same one every time,
//! so nothing is stored in the TPM or on disk, and a pin survives reinstallation. Only options that
//! tpm2-tools 4.1 has are used.

use std::ops::Range;
use std::path::Path;

use data_encoding::HEXLOWER;
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};

use super::tools::{Tools, TpmError};
use super::{Quote, SignedPcrs, certificates};

const KEY_OPTIONS: &str = "-C e -g sha256 -G ecc256:ecdsa-sha256:null \
    -a fixedtpm|fixedparent|sensitivedataorigin|userwithauth|restricted|sign";
/// The NV indices of the RSA 2048 and P-256 certificates (TCG EK Credential Profile, low range).
const CERTIFICATE_INDICES: [(&str, &str); 2] = [("rsa", "0x01c00002"), ("ecc", "0x01c0000a")];
/// The first NV indices of the range in which a TPM may keep the CA certificates for its EK. A
/// certificate can continue in the next index. Intel's firmware TPMs need these.
const CHAIN_INDICES: Range<u32> = 0x01c0_0100..0x01c0_0108;
/// Keeps a quote within the size that verifiers accept. Intel's three certificates take half.
const CHAIN_BYTES_MAX: usize = 4 * 1_024;
/// The kernel may extend a PCR between the reading of the values and the quote.
const QUOTE_ATTEMPTS_MAX: usize = 3;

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
    intermediates: Option<Vec<u8>>,
}

impl Tpm {
    /// The kernel's resource manager for the first TPM.
    pub const DEFAULT_TCTI: &str = "device:/dev/tpmrm0";

    /// Selects a TPM by its TCTI, such as `swtpm:port=2321`.
    #[must_use]
    pub fn new(tcti: String) -> Self {
        Self { tcti, keys: Mutex::new(None) }
    }

    /// Returns the device's path, or the TCTI if it is not a device.
    #[must_use]
    pub fn location(&self) -> &Path {
        Path::new(self.tcti.trim_start_matches("device:"))
    }

    /// Quotes all PCRs of the SHA-256 bank.
    ///
    /// # Errors
    /// Fails if the TPM or tpm2-tools is unavailable.
    pub fn quote(&self, qualifying_data: &[u8; 32]) -> Result<Quote, TpmError> {
        self.with_keys(|tools, keys| {
            let SignedPcrs { message, signature, pcrs } = sign_pcrs(tools, "ak", qualifying_data)?;
            Ok(Quote {
                key: keys.public.clone(),
                message,
                signature,
                pcrs,
                certificate: keys.certificate.clone().map(|(_, der)| der),
                intermediates: keys.intermediates.clone(),
            })
        })
    }

    /// Quotes the same PCRs with the persistent key at `handle`.
    pub(crate) fn quote_with(&self, handle: &str, data: &[u8]) -> Result<SignedPcrs, TpmError> {
        let (_turn, tools) = self.open()?;
        sign_pcrs(&tools, handle, data)
    }

    /// Reads an NV index, or a part of it, as the TPM's owner.
    pub(crate) fn read_index(
        &self,
        index: &str,
        part: Option<Range<usize>>,
    ) -> Result<Vec<u8>, TpmError> {
        let (_turn, tools) = self.open()?;
        let part = part.map(|part| format!(" --offset {} -s {}", part.start, part.len()));
        tools.run("nvread", &format!("{index} -C o -o data{}", part.unwrap_or_default()))?;
        tools.read("data")
    }

    /// Writes an NV index as the TPM's owner, and first defines it if it is missing or too small.
    pub(crate) fn write_index(&self, index: &str, data: &[u8]) -> Result<(), TpmError> {
        let (_turn, tools) = self.open()?;
        tools.write("data", data)?;
        let write = || tools.run("nvwrite", &format!("{index} -C o -i data"));
        write().or_else(|_| {
            // This fails if the index is missing.
            tools.run("nvundefine", &format!("{index} -C o")).ok();
            tools.run("nvdefine", &format!("{index} -C o -s {}", data.len()))?;
            write()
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

    /// Waits until no other operation is running.
    fn open(&self) -> Result<(MutexGuard<'_, Option<Keys>>, Tools), TpmError> {
        let saved = self.keys.lock();
        if let Some(device) = self.tcti.strip_prefix("device:") {
            // The system's error is clearer than that of the tools.
            std::fs::File::options().read(true).write(true).open(device)?;
        }
        Ok((saved, Tools::new(&self.tcti)?))
    }

    /// Runs an operation, and repeats it with new contexts if the saved ones fail.
    fn with_keys<T>(
        &self,
        operation: impl Fn(&Tools, &mut Keys) -> Result<T, TpmError>,
    ) -> Result<T, TpmError> {
        let (mut saved, tools) = self.open()?;
        if let Some(keys) = saved.as_mut() {
            tools.write("ak", &keys.attestation_context)?;
            if let Ok(result) = operation(&tools, keys) {
                return Ok(result);
            }
        }
        operation(&tools, saved.insert(Keys::derive(&tools)?))
    }
}

fn sign_pcrs(tools: &Tools, key: &str, qualifying_data: &[u8]) -> Result<SignedPcrs, TpmError> {
    let data = HEXLOWER.encode(qualifying_data);
    let args = format!("-c {key} -g sha256 -l sha256:all -q {data} -m message -s signature");
    for _ in 0..QUOTE_ATTEMPTS_MAX {
        tools.run("pcrread", "sha256:all -o pcrs")?;
        tools.run_with_keys("quote", &args)?;
        let (message, pcrs) = (tools.read("message")?, tools.read("pcrs")?);
        if message.ends_with(&Sha256::digest(&pcrs)) {
            return Ok(SignedPcrs { message, signature: tools.read("signature")?, pcrs });
        }
    }
    let reason = "the PCRs changed during each attempt".into();
    Err(TpmError::Failed { program: "tpm2_quote".into(), reason })
}

impl Keys {
    fn derive(tools: &Tools) -> Result<Self, TpmError> {
        tools.run_with_keys("createprimary", &format!("{KEY_OPTIONS} -c ak"))?;
        tools.run_with_keys("readpublic", "-c ak -o public")?;
        let read = |index: &str| {
            // Reading with the index's own authorisation can fail in tpm2-tools 5.0.
            let run = |who| tools.run("nvread", &format!("{index}{who} -o certificate"));
            run("").or_else(|_| run(" -C o")).ok()?;
            tools.read("certificate").ok()
        };
        let certificate = CERTIFICATE_INDICES.iter().find_map(|(algorithm, index)| {
            Some((*algorithm, certificates(&read(index)?).next()?.to_vec()))
        });
        let indices = certificate.iter().flat_map(|_| CHAIN_INDICES);
        let stored: Vec<u8> = indices.map_while(|at| read(&format!("{at:#x}"))).flatten().collect();
        let intermediates: Vec<u8> =
            certificates(&stored[..stored.len().min(CHAIN_BYTES_MAX)]).flatten().copied().collect();
        Ok(Self {
            // The file has a 16-bit length before the public area.
            public: tools.read("public")?.into_iter().skip(2).collect(),
            attestation_context: tools.read("ak")?,
            endorsement_context: None,
            certificate,
            intermediates: Some(intermediates).filter(|chain| !chain.is_empty()),
        })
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
