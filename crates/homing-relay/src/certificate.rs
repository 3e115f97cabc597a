//! The relay's TLS certificate, either supplied by the operator or self-signed.
//!
//! A self-signed certificate (ECDSA P-256) is stored with its key in `relay-certificate.pem`, mode
//! 0600, and reused so that clients' pins stay valid. Losing the file changes the pin.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use homing_http::tls::server_config;
use homing_os::clock::wall;
use homing_types::{Wall, text};
use parking_lot::Mutex;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use sha2::{Digest, Sha256};

use crate::RelayError;

/// The file that holds the self-signed certificate and its key.
pub const CERTIFICATE_FILE: &str = "relay-certificate.pem";
/// The maximum file size. A typical public chain is about 10 kB.
const CERTIFICATE_FILE_BYTES_MAX: u64 = 64 * 1_024;
/// The minimum time between reloads. They are triggered by TLS handshakes.
const RELOAD_PERIOD_MS: u64 = 1_000;

/// Where the relay's certificate comes from.
#[derive(Clone, Debug)]
pub enum RelayTls {
    /// PEM files with a certificate chain and its key, reloaded when they change.
    Given {
        /// The chain, leaf certificate first.
        certificate: PathBuf,
        /// Its private key.
        key: PathBuf,
    },
    /// A self-signed certificate, generated at the first start.
    SelfMade {
        /// An existing directory to store it in.
        dir: PathBuf,
    },
    /// Plain HTTP, for use on a trusted network or behind a proxy. Disables address discovery.
    None,
}

/// A certificate ready for use.
pub struct Certificate {
    pub(crate) config: Arc<rustls::ServerConfig>,
    /// The SHA-256 of the DER encoding, if self-signed.
    pub(crate) pin: Option<[u8; 32]>,
}

impl Certificate {
    /// Loads or generates the certificate. Returns `None` for plain HTTP.
    pub(crate) fn load(tls: &RelayTls) -> Result<Option<Self>, RelayError> {
        match tls {
            RelayTls::None => Ok(None),
            RelayTls::Given { certificate, key } => {
                let current = Mutex::new((wall(), certified_key(certificate, key)?));
                let files =
                    CertificateFiles { chain: certificate.clone(), key: key.clone(), current };
                Ok(Some(Self { config: server_config(files), pin: None }))
            }
            RelayTls::SelfMade { dir } => {
                let path = dir.join(CERTIFICATE_FILE);
                if !path.exists() {
                    make(&path)?;
                }
                let certified = self_made(&path)?;
                let pin = Some(pin_of(&certified));
                Ok(Some(Self { config: server_config(SingleCertAndKey::from(certified)), pin }))
            }
        }
    }
}

/// Checks, without generating anything, that a relay could load its certificate and that `pin`
/// belongs to it. Without a certificate, the pin is a proxy's.
pub(crate) fn check(tls: &RelayTls, pin: Option<[u8; 32]>) -> Result<(), RelayError> {
    let certified = match tls {
        RelayTls::None => return Ok(()),
        RelayTls::Given { certificate, key } => Some(certified_key(certificate, key)?),
        RelayTls::SelfMade { dir } => {
            let path = dir.join(CERTIFICATE_FILE);
            path.exists().then(|| self_made(&path)).transpose()?
        }
    };
    if pin.is_some() && pin != certified.as_deref().map(pin_of) {
        return Err(RelayError::Pin);
    }
    Ok(())
}

fn self_made(path: &Path) -> Result<Arc<CertifiedKey>, RelayError> {
    check_private(path)?;
    certified_key(path, path)
}

fn pin_of(certified: &CertifiedKey) -> [u8; 32] {
    Sha256::digest(&certified.cert[0]).into()
}

/// Serves the operator's certificate and reloads it, so that a renewal needs no restart.
#[derive(Debug)]
struct CertificateFiles {
    chain: PathBuf,
    key: PathBuf,
    /// The time of the last reload attempt, and the last valid certificate.
    current: Mutex<(Wall, Arc<CertifiedKey>)>,
}

impl ResolvesServerCert for CertificateFiles {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut current = self.current.lock();
        let (checked, certified) = &mut *current;
        if wall().0.abs_diff(checked.0) >= RELOAD_PERIOD_MS {
            *checked = wall();
            match certified_key(&self.chain, &self.key) {
                Ok(renewed) => *certified = renewed,
                // A renewal may have replaced only one of the two files so far.
                Err(error) => tracing::warn!(%error, "keeping the previous relay certificate"),
            }
        }
        Some(certified.clone())
    }
}

fn refused(path: &Path, reason: impl ToString) -> RelayError {
    RelayError::Certificate { path: path.to_owned(), reason: reason.to_string() }
}

/// Reads a certificate chain and its key, and checks that they match.
fn certified_key(chain: &Path, key: &Path) -> Result<Arc<CertifiedKey>, RelayError> {
    let size = fs::metadata(chain).map_err(|e| refused(chain, e))?.len();
    if size > CERTIFICATE_FILE_BYTES_MAX {
        return Err(refused(chain, format!("the file is too large ({size} bytes)")));
    }
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(read_pem(chain)?.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|e| refused(chain, e))?;
    if certificates.is_empty() {
        return Err(refused(chain, "the file contains no certificate"));
    }
    let key = PrivateKeyDer::from_pem_slice(read_pem(key)?.as_bytes())
        .map_err(|e| refused(key, format!("no private key: {e}")))?;
    let certified = CertifiedKey::from_der(certificates, key, &homing_http::tls::provider());
    certified.map(Arc::new).map_err(|e| refused(chain, e))
}

pub(crate) fn read_pem(path: &Path) -> Result<String, RelayError> {
    fs::read(path).map(|bytes| text::decode_pem(&bytes)).map_err(|e| refused(path, e))
}

/// Generates a certificate and writes it atomically.
fn make(path: &Path) -> Result<(), RelayError> {
    // The relay signs for each connection, and rcgen's default, P-384, is many times slower.
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|e| refused(path, e))?;
    let certificate = CertificateParams::new([homing_transport::SELF_MADE_NAME.to_owned()])
        .and_then(|params| params.self_signed(&key))
        .map_err(|e| refused(path, e))?;

    let text = certificate.pem() + &key.serialize_pem();
    let draft = path.with_extension("pem.new");
    let written = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&draft)
        .and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        })
        .and_then(|()| fs::rename(&draft, path));
    written.map_err(|e| {
        fs::remove_file(&draft).ok();
        refused(path, e)
    })
}

/// Checks that only the owner can read the key file.
fn check_private(path: &Path) -> Result<(), RelayError> {
    let mode = fs::metadata(path).map_err(|e| refused(path, e))?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(refused(
            path,
            format!(
                "other users can read it (mode {mode:o}); run: chmod 600 {}",
                homing_api::hint::shell_path(path)
            ),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_pin_stays_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let tls = RelayTls::SelfMade { dir: dir.path().to_owned() };
        let first = Certificate::load(&tls).unwrap().unwrap().pin;
        let second = Certificate::load(&tls).unwrap().unwrap().pin;
        assert!(first.is_some());
        assert_eq!(first, second);
        assert!(check(&tls, first).is_ok());
        assert_matches!(check(&tls, Some([0; 32])), Err(RelayError::Pin));
    }

    #[test]
    fn a_handshake_uses_the_fast_curves_and_needs_no_retry() {
        let dir = tempfile::tempdir().unwrap();
        let tls = RelayTls::SelfMade { dir: dir.path().to_owned() };
        let config = Certificate::load(&tls).unwrap().unwrap().config;
        let key = &self_made(&dir.path().join(CERTIFICATE_FILE)).unwrap().key;
        assert!(key.choose_scheme(&[rustls::SignatureScheme::ECDSA_NISTP256_SHA256]).is_some());

        let client =
            rustls::ClientConfig::builder_with_provider(homing_http::tls::provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(rustls::RootCertStore::empty())
                .with_no_client_auth();
        let name = "relay".try_into().unwrap();
        let mut hello = Vec::new();
        rustls::ClientConnection::new(client.into(), name).unwrap().write_tls(&mut hello).unwrap();

        let mut server = rustls::ServerConnection::new(config).unwrap();
        server.read_tls(&mut &hello[..]).unwrap();
        server.process_new_packets().unwrap();
        let group = server.negotiated_key_exchange_group().map(|group| group.name());
        assert_eq!(group, Some(rustls::NamedGroup::X25519));
    }

    #[test]
    fn a_chain_that_was_joined_from_files_with_byte_order_marks_is_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("chain.pem");
        let made = rcgen::generate_simple_self_signed(["relay".to_owned()]).unwrap();
        let parts = [made.cert.pem(), made.cert.pem(), made.signing_key.serialize_pem()];
        fs::write(&path, parts.map(|part| format!("\u{feff}{part}")).concat()).unwrap();
        assert_eq!(certified_key(&path, &path).unwrap().cert.len(), 2);
    }

    #[test]
    fn a_readable_or_damaged_key_file_is_refused_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let tls = RelayTls::SelfMade { dir: dir.path().to_owned() };
        Certificate::load(&tls).unwrap();
        let path = dir.path().join(CERTIFICATE_FILE);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(Certificate::load(&tls).is_err());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&path, "not a certificate").unwrap();
        assert!(Certificate::load(&tls).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "not a certificate");
    }
}
