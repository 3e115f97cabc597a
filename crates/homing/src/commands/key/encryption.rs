//! Encrypts and opens backups in the format of [age](https://age-encryption.org/v1).

use std::io::{Read, Write};
use std::path::PathBuf;

use age::armor::{ArmoredReader, ArmoredWriter, Format};
use age::secrecy::SecretString;
use age::{DecryptError, Decryptor, Encryptor, IdentityFile, NoCallbacks, scrypt};
use clap::Args;
use homing_api::{ApiError, Code};
use homing_home::config::variables::ROOT_PASSPHRASE;
use homing_home::pasted;
use zeroize::Zeroizing;

use super::root::{SECRET_BYTES_MAX, read_secret, text_of};
use crate::commands::prompt;

/// The cost of scrypt that the `age` tool uses, and the most that it accepts. The library would
/// measure the machine instead, and so choose a weak one on a busy host.
const WORK_FACTOR: u8 = 18;
const WORK_FACTOR_MAX: u8 = 22;

#[derive(Debug, Default, Args)]
pub(super) struct UnlockArgs {
    /// Read the passphrase from this file, or - for standard input [default: $HOMING_ROOT_PASSPHRASE, or ask]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Use this key from age-keygen instead of a passphrase, or - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "passphrase_file")]
    age_identity: Option<PathBuf>,
}

/// What opens a backup. It is read once, because it may come from a pipe.
pub(super) enum Unlock {
    Identity(Zeroizing<String>),
    Passphrase(SecretString),
    Ask,
}

impl UnlockArgs {
    pub(super) fn is_given(&self) -> bool {
        self.passphrase_file.is_some() || self.age_identity.is_some()
    }

    pub(super) fn read(&self) -> Result<Unlock, ApiError> {
        if let Some(file) = &self.age_identity {
            return Ok(Unlock::Identity(text_of(&read_secret(file)?)?));
        }
        let text = match (&self.passphrase_file, std::env::var(ROOT_PASSPHRASE)) {
            (Some(file), _) => text_of(&read_secret(file)?)?,
            (None, Ok(text)) if !text.is_empty() => Zeroizing::new(text),
            (None, _) => return Ok(Unlock::Ask),
        };
        passphrase(&text).map(Unlock::Passphrase)
    }
}

impl Unlock {
    /// Encrypts to `recipients`, or without any to this passphrase or identity.
    pub(super) fn encrypt(&self, recipients: &[String], plain: &[u8]) -> Result<Vec<u8>, ApiError> {
        let recipients: Vec<Box<dyn age::Recipient + Send>> = match self {
            _ if !recipients.is_empty() => {
                recipients.iter().map(|it| recipient(it)).collect::<Result<_, _>>()?
            }
            Self::Identity(text) => identities(text)?.to_recipients().map_err(|_| no_identity())?,
            _ => {
                let mut recipient = scrypt::Recipient::new(self.passphrase("New passphrase: ")?);
                recipient.set_work_factor(WORK_FACTOR);
                vec![Box::new(recipient)]
            }
        };
        let encryptor = Encryptor::with_recipients(recipients.iter().map(|it| it.as_ref() as _))
            .map_err(|error| {
                ApiError::new(Code::Usage, "cannot encrypt to these recipients")
                    .why(error.to_string())
            })?;
        let write = || {
            let mut writer = encryptor
                .wrap_output(ArmoredWriter::wrap_output(Vec::new(), Format::AsciiArmor)?)?;
            writer.write_all(plain)?;
            writer.finish()?.finish()
        };
        Ok(write().expect("writing to memory succeeds"))
    }

    pub(super) fn decrypt(&self, bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, ApiError> {
        let armored = armored(bytes);
        let reader = ArmoredReader::new(armored.as_ref().map_or(bytes, |text| text.as_bytes()));
        let decryptor = Decryptor::new_buffered(reader).map_err(damaged)?;

        let keys: Vec<Box<dyn age::Identity + Send + Sync>> = match (self, decryptor.is_scrypt()) {
            (Self::Identity(text), false) => {
                identities(text)?.into_identities().map_err(|_| no_identity())?
            }
            (Self::Identity(_), true) => {
                return Err(ApiError::new(Code::Usage, "the backup needs a passphrase")
                    .hint("omit --age-identity"));
            }
            (_, false) => {
                return Err(ApiError::new(
                    Code::Usage,
                    "the backup is encrypted to an age recipient",
                )
                .hint("add --age-identity FILE"));
            }
            (_, true) => {
                let mut key = scrypt::Identity::new(self.passphrase("Passphrase of the backup: ")?);
                key.set_max_work_factor(WORK_FACTOR_MAX);
                vec![Box::new(key)]
            }
        };

        let mut reader = decryptor.decrypt(keys.iter().map(|key| key.as_ref() as _)).map_err(
            |error| match error {
                DecryptError::DecryptionFailed | DecryptError::NoMatchingKeys => {
                    ApiError::new(Code::PermissionDenied, "cannot open the backup")
                        .why("the passphrase or age identity is wrong")
                        .hint("check it, and run the command again")
                }
                other => damaged(other),
            },
        )?;

        // A buffer that grows would leave copies of the secret behind.
        let mut plain = Zeroizing::new(Vec::with_capacity(SECRET_BYTES_MAX));
        reader.read_to_end(&mut plain).map_err(damaged)?;
        Ok(plain)
    }

    fn passphrase(&self, question: &str) -> Result<SecretString, ApiError> {
        if let Self::Passphrase(given) = self {
            return Ok(given.clone());
        }
        match prompt::is_possible().then(|| rpassword::prompt_password(question)) {
            Some(Ok(typed)) => passphrase(&Zeroizing::new(typed)),
            _ => Err(ApiError::new(Code::Usage, "the backup needs a passphrase")
                .why("it could not be read from a terminal")
                .hint(format!("use --passphrase-file FILE or {ROOT_PASSPHRASE}"))),
        }
    }
}

pub(super) fn is_encrypted(bytes: &[u8]) -> bool {
    bytes.starts_with(b"age-encryption.org/")
        || pasted::plain(bytes).contains("BEGIN AGE ENCRYPTED FILE")
}

/// Returns the text form of a file, without what pasting adds.
fn armored(bytes: &[u8]) -> Option<Zeroizing<String>> {
    pasted::armor(&pasted::plain(bytes), "AGE ENCRYPTED FILE", 64)
}

fn passphrase(text: &str) -> Result<SecretString, ApiError> {
    let line = text.trim_end_matches(['\r', '\n']);
    if line.trim().is_empty() || line.contains('\n') {
        return Err(ApiError::new(
            Code::Usage,
            "the passphrase must be one line that is not empty",
        ));
    }
    Ok(line.into())
}

fn identities(text: &str) -> Result<IdentityFile<NoCallbacks>, ApiError> {
    IdentityFile::from_buffer(text.as_bytes()).map_err(|_| no_identity())
}

fn no_identity() -> ApiError {
    ApiError::new(Code::Usage, "the file of --age-identity is not an age identity")
        .hint("use an unencrypted file from age-keygen; plugins and SSH keys are not supported")
}

#[expect(deprecated, reason = "X25519 is what age-keygen creates by default")]
fn recipient(text: &str) -> Result<Box<dyn age::Recipient + Send>, ApiError> {
    match (text.parse::<age::x25519::Recipient>(), text.parse::<age::pq::Recipient>()) {
        (Ok(classic), _) => Ok(Box::new(classic)),
        (_, Ok(hybrid)) => Ok(Box::new(hybrid)),
        // The text is not repeated, because it may be the secret key.
        _ => Err(ApiError::new(Code::Usage, "--recipient is not an age recipient")
            .hint("use the public key that age-keygen prints, which begins with age1")),
    }
}

fn damaged(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::IdentityInvalid, "the backup is damaged")
        .why(error.to_string())
        .hint("use another copy of it")
}
