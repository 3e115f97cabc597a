//! `/dev/sev-guest` and `/dev/nsm`, through the libraries that wrap their ioctls.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use aws_nitro_enclaves_nsm_api::{api, driver};
use homing_types::with_causes;
use sev::firmware::guest::Firmware;

use super::{OpenResult, ProduceError, Producer, Request, endorsements};
use crate::{Evidence, Platform};

#[derive(Debug)]
struct SevGuest(PathBuf);

pub(super) fn open_sev_guest(path: &Path) -> OpenResult {
    File::open(path)?;
    Ok(Box::new(SevGuest(path.to_owned())))
}

impl Producer for SevGuest {
    fn platform(&self) -> Platform {
        Platform::Snp
    }

    fn produce(&self, request: &Request) -> Result<Evidence, ProduceError> {
        let mut firmware = Firmware::open().map_err(|error| ProduceError::new(&self.0, error))?;
        let (data, vmpl) = (Some(request.report_data), Some(0));
        // Not every host supports extended reports, which include the certificates.
        let (report, table) = firmware
            .get_ext_report(None, data, vmpl)
            .or_else(|_| firmware.get_report(None, data, vmpl).map(|report| (report, None)))
            .map_err(|error| ProduceError::new(&self.0, with_causes(&error)))?;
        let entries = table.iter().flatten().map(|entry| entry.data.as_slice());
        Ok(Evidence { report, endorsements: endorsements(entries) })
    }
}

#[derive(Debug)]
struct Nsm {
    path: PathBuf,
    device: File,
}

pub(super) fn open_nsm(path: &Path) -> OpenResult {
    let device = File::options().read(true).write(true).open(path)?;
    Ok(Box::new(Nsm { path: path.to_owned(), device }))
}

impl Producer for Nsm {
    fn platform(&self) -> Platform {
        Platform::Nitro
    }

    fn produce(&self, request: &Request) -> Result<Evidence, ProduceError> {
        let request = api::Request::Attestation {
            user_data: Some(request.report_data.to_vec().into()),
            nonce: Some(request.nonce.to_vec().into()),
            public_key: Some(request.public_key.to_vec().into()),
        };
        match driver::nsm_process_request(self.device.as_raw_fd(), request) {
            api::Response::Attestation { document } => Ok(document.into()),
            other => Err(ProduceError::new(&self.path, format!("the device returned {other:?}"))),
        }
    }
}
