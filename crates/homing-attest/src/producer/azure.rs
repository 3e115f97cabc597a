//! SEV-SNP and TDX evidence through the vTPM of an Azure confidential VM.
//!
//! The guest writes its report data to one NV index and reads the paravisor's report from another.
//! For TDX, the host's metadata service then turns the TD report into a quote.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use homing_http::{Outbound, Variables};
use homing_types::with_causes;
use parking_lot::Mutex;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

use super::{OpenResult, ProduceError, Producer, Request};
use crate::azure::{self, Envelope, HclReport, QUOTED_BYTES_MIN, TYPE_OFFSET};
use crate::tpm::{Tpm, TpmError};
use crate::{Evidence, Platform, http};

pub(crate) const REPORT_INDEX: &str = "0x01400001";
pub(crate) const USER_DATA_INDEX: &str = "0x01400002";
pub(crate) const KEY_HANDLE: &str = "0x81000003";
/// The paravisor renews its report at most every two seconds, so a read may return the last one.
const READS_MAX: usize = 25;
const READ_INTERVAL: Duration = Duration::from_millis(200);

/// Serialises requests, because the machine has only one index for user data.
static REQUEST_LOCK: Mutex<()> = Mutex::new(());

#[derive(Debug)]
struct Azure {
    tpm: Arc<Tpm>,
    platform: Platform,
    /// The base URL of the metadata service. Only TDX uses it.
    metadata_url: Option<String>,
}

pub(super) fn open(tpm: &Arc<Tpm>, platform: Platform, metadata_url: Option<&str>) -> OpenResult {
    // A read from the start would use up the renewal that the request needs.
    let found = match tpm.read_index(REPORT_INDEX, Some(TYPE_OFFSET..TYPE_OFFSET + 4)) {
        Ok(field) => field.try_into().ok().map(u32::from_le_bytes).and_then(azure::platform_of),
        Err(TpmError::Failed { .. }) => None,
        Err(error) => return Err(io::Error::other(error)),
    };
    if found != Some(platform) {
        return Err(io::Error::other(format!("it holds no {platform} report from Azure")));
    }
    let metadata_url = metadata_url.filter(|_| platform == Platform::Tdx).map(str::to_owned);
    if platform == Platform::Tdx && metadata_url.is_none() {
        return Err(io::Error::other(
            "quotes on Azure come from its metadata service; set attest.azure_url and restart",
        ));
    }
    Ok(Box::new(Azure { tpm: tpm.clone(), platform, metadata_url }))
}

impl Producer for Azure {
    fn platform(&self) -> Platform {
        self.platform
    }

    fn produce(&self, request: &Request) -> Result<Evidence, ProduceError> {
        let in_tpm = |error: &dyn Error| ProduceError::new(self.tpm.location(), error);
        let report = self.request_report(&request.report_data).map_err(|e| in_tpm(&*e))?;
        let quote = self.tpm.quote_with(KEY_HANDLE, &request.report_data[..QUOTED_BYTES_MIN]);
        let quote = Some(quote.map_err(|error| in_tpm(&error))?);
        let hardware = match &self.metadata_url {
            Some(url) => request_td_quote(url, &report.hardware)
                .map_err(|error| ProduceError::new(Path::new(url), with_causes(&*error)))?,
            None => report.hardware,
        };
        Ok(Envelope { hardware, claims: report.claims, quote }.to_bytes().into())
    }
}

impl Azure {
    /// Waits for a report that contains `user_data`.
    fn request_report(&self, user_data: &[u8]) -> Result<HclReport, Box<dyn Error>> {
        let _guard = REQUEST_LOCK.lock();
        self.tpm.write_index(USER_DATA_INDEX, user_data)?;
        let mut problem = String::new();
        for _ in 0..READS_MAX {
            let report = HclReport::parse(&self.tpm.read_index(REPORT_INDEX, None)?);
            problem = match report.and_then(|report| Ok((report.user_data()?, report))) {
                Ok((found, report)) if found == user_data => return Ok(report),
                Ok(_) => "the paravisor did not renew its report for this request".into(),
                // The report may have been renewed while it was read.
                Err(error) => error.to_string(),
            };
            std::thread::sleep(READ_INTERVAL);
        }
        Err(problem.into())
    }
}

fn request_td_quote(metadata_url: &str, td_report: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    let url = format!("{}/acc/tdquote", metadata_url.trim_end_matches('/')).parse()?;
    // The service answers only requests that come directly from the machine.
    let direct = Outbound::new(&Variables::from_lookup(|_| None));
    let body = json!({ "report": BASE64URL_NOPAD.encode(td_report) }).to_string();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let request = http::client(&direct, &url)?.post(url).header("Metadata", "true");
        let response = request.header(CONTENT_TYPE, "application/json").body(body).send().await?;
        let body = http::read_body(response.error_for_status()?).await?;
        let answer: Value = serde_json::from_slice(&body.ok_or("the response is too large")?)?;
        let quote = answer["quote"].as_str().ok_or("the response contains no quote")?;
        Ok(BASE64URL_NOPAD.decode(quote.trim_end_matches('=').as_bytes())?)
    })
}
