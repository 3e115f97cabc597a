//! Verifies servers against Mozilla's certificate authorities, the system's, and those in
//! `SSL_CERT_FILE` and `SSL_CERT_DIR`.
//!
//! The files are first read when a certificate needs them, so a node with pinned relays never pays
//! for them. They are read again after a failure, so installing an authority needs no restart.
//!
//! rustls-native-certs reads the directories. rustls-platform-verifier is not used: on Linux it lets these
//! variables replace the system's authorities, takes them only from the environment and not from an
//! earlier start, and reads the files once.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use parking_lot::Mutex;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};
use rustls_native_certs::load_certs_from_paths;

use crate::variables::{CERT_DIR, CERT_FILE, Variables};

/// The minimum time between two readings of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The trusted certificate authorities.
#[derive(Debug)]
pub struct Authorities {
    file: Option<PathBuf>,
    /// Whether `file` comes from an earlier start.
    is_saved: bool,
    dirs: Vec<PathBuf>,
    added: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    loaded: Mutex<Option<(Instant, Arc<WebPkiServerVerifier>)>>,
}

/// The file in `SSL_CERT_FILE` is unusable.
#[derive(Debug, thiserror::Error)]
#[error("{reason} (from {}SSL_CERT_FILE)", if *is_saved { "the saved " } else { "" })]
pub struct AuthorityError {
    /// The file.
    pub path: PathBuf,
    /// Whether the variable comes from an earlier start.
    pub is_saved: bool,
    reason: String,
}

/// No trusted authority has signed a server's certificate. It is carried by [`Error::Other`].
#[derive(Debug, thiserror::Error)]
#[error(
    "its certificate is not from a trusted authority; install the authority on this machine, or \
     set SSL_CERT_FILE to the authority's certificate"
)]
pub struct UnknownAuthority {
    /// Whether the certificate is its own issuer.
    pub self_signed: bool,
}

impl Authorities {
    pub(crate) fn new(variables: &Variables) -> Self {
        Self {
            file: variables.value(CERT_FILE).map(PathBuf::from),
            is_saved: variables.saved().any(|name| name == CERT_FILE),
            dirs: variables.value(CERT_DIR).into_iter().flat_map(std::env::split_paths).collect(),
            added: Vec::new(),
            algorithms: crate::tls::provider().signature_verification_algorithms,
            loaded: Mutex::default(),
        }
    }

    /// Returns a copy that also trusts `added`.
    #[must_use]
    pub fn with(&self, added: Vec<CertificateDer<'static>>) -> Arc<Self> {
        let (file, is_saved, dirs) = (self.file.clone(), self.is_saved, self.dirs.clone());
        let (algorithms, loaded) = (self.algorithms, Mutex::default());
        Arc::new(Self { file, is_saved, dirs, added, algorithms, loaded })
    }

    /// Checks that `SSL_CERT_FILE`, if it is set, holds a certificate.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn check(&self) -> Result<(), AuthorityError> {
        let Some(path) = &self.file else { return Ok(()) };
        let reason = match certificates_in(path) {
            Ok(found) if found.iter().any(is_authority) => return Ok(()),
            Ok(_) => "the file contains no certificates".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(AuthorityError { path: path.clone(), is_saved: self.is_saved, reason })
    }

    /// Returns all authorities but Mozilla's as PEM, for a library that verifies on its own.
    #[must_use]
    pub fn local_pem(&self) -> String {
        let pem = |der: &CertificateDer<'_>| {
            let text = BASE64.encode(der);
            format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
        };
        self.local().iter().map(pem).collect()
    }

    /// Reads the files. Unreadable ones are skipped, as OpenSSL does.
    fn local(&self) -> Vec<CertificateDer<'static>> {
        let system = openssl_probe::probe();
        let file = |path: &Path| certificates_in(path).unwrap_or_default();
        let dir = |path: &Path| load_certs_from_paths(None, Some(path)).certs;
        let files = system.cert_file.iter().chain(&self.file).flat_map(|path| file(path));
        let dirs = system.cert_dir.iter().chain(&self.dirs).flat_map(|path| dir(path));
        let mut all: Vec<_> = files.chain(dirs).chain(self.added.iter().cloned()).collect();
        all.sort_unstable_by(|a, b| a[..].cmp(&b[..]));
        all.dedup();
        all.retain(is_authority);
        all
    }

    /// Returns a verifier whose authorities were read less than `age_max` ago.
    fn verifier(&self, age_max: Duration) -> Arc<WebPkiServerVerifier> {
        let mut loaded = self.loaded.lock();
        if let Some((_, verifier)) = loaded.as_ref().filter(|(at, _)| at.elapsed() < age_max) {
            return verifier.clone();
        }
        let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
        roots.add_parsable_certificates(self.local());
        let provider = Arc::new(crate::tls::provider());
        let builder = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier = builder.build().expect("Mozilla's list is not empty");
        loaded.insert((Instant::now(), verifier)).1.clone()
    }
}

impl ServerCertVerifier for Authorities {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |age| self.verifier(age).verify_server_cert(leaf, chain, name, ocsp, now);
        verify(Duration::MAX).or_else(|_| verify(RELOAD_INTERVAL)).map_err(|error| match error {
            // The signature is bad if another authority has the same name.
            Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => {
                let unknown = UnknownAuthority { self_signed: is_self_signed(leaf) };
                Error::Other(OtherError(Arc::new(unknown)))
            }
            other => other,
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Says whom a certificate is for, unless that includes `host`. Nothing is verified.
#[must_use]
pub fn foreign_name(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Option<String> {
    let leaf = webpki::EndEntityCert::try_from(certificate).ok()?;
    leaf.verify_is_valid_for_subject_name(host).err()?;
    let name = leaf.valid_dns_names().next();
    Some(name.unwrap_or("another host").to_owned())
}

/// Returns whether a certificate names itself as its issuer.
fn is_self_signed(certificate: &CertificateDer<'_>) -> bool {
    webpki::EndEntityCert::try_from(certificate).is_ok_and(|leaf| leaf.issuer() == leaf.subject())
}

fn certificates_in(path: &Path) -> std::io::Result<Vec<CertificateDer<'static>>> {
    let pem = homing_types::text::decode_pem(&std::fs::read(path)?);
    Ok(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect())
}

fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    webpki::anchor_from_trusted_cert(certificate).is_ok()
}
