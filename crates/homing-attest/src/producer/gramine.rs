//! SGX quotes through the `/dev/attestation` files that Gramine provides inside an enclave.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::{OpenResult, ProduceError, Producer, Request, read, read_line, write};
use crate::{Evidence, Platform};

/// Serialises requests, because the whole process shares one `user_report_data`.
static REQUEST_LOCK: Mutex<()> = Mutex::new(());

#[derive(Debug)]
struct Gramine(PathBuf);

pub(super) fn open(directory: &Path) -> OpenResult {
    if read_line(&directory.join("attestation_type"))? != "dcap" {
        return Err(io::Error::other(
            "set sgx.remote_attestation = \"dcap\" in the Gramine manifest",
        ));
    }
    Ok(Box::new(Gramine(directory.to_owned())))
}

impl Producer for Gramine {
    fn platform(&self) -> Platform {
        Platform::Sgx
    }

    fn produce(&self, request: &Request) -> Result<Evidence, ProduceError> {
        let _guard = REQUEST_LOCK.lock();
        write(&self.0.join("user_report_data"), &request.report_data)
            .and_then(|()| read(&self.0.join("quote")))
            .map(Evidence::from)
            .map_err(|error| ProduceError::new(&self.0, error))
    }
}
