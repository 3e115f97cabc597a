//! Changes that must make any evidence fail, whether it is real or simulated.

use std::ops::Range;

use homing_types::Wall;

use super::Case;
use super::vendors::{Machine, Variant};
use crate::{Evidence, Platform, Roots};

impl Case {
    /// Checks that the evidence verifies, and that it fails with any signed field changed, when
    /// truncated, at another time, as another type and under another root.
    pub(super) fn assert_tamper_proof(&self) {
        let (platform, claims) = (self.platform, self.verify().unwrap());
        assert!(self.at(Wall(claims.valid_until.0 - 1_000)).verify().is_ok(), "{platform}");
        let late = self.at(Wall(claims.valid_until.0 + 1_000)).verify();
        assert!(!late.is_ok_and(|late| late.skipped == claims.skipped), "{platform}");
        assert!(self.at("2019-01-01T00:00:00Z".parse().unwrap()).verify().is_err(), "{platform}");

        for other in Platform::ALL.into_iter().filter(|other| *other != platform) {
            Case { platform: other, ..self.clone() }.assert_refused(&format!("found {platform}"));
        }
        let mut changed = self.clone();
        Machine::new(platform, Variant::Healthy).add_root_to(&mut changed.roots);
        changed.assert_refused("not a trusted root");

        let mut changed = self.clone();
        for offset in self.signed_offsets() {
            let bit = 1 << (offset % 7);
            changed.evidence.report[offset] ^= bit;
            assert!(changed.verify().is_err(), "{platform}: byte {offset}");
            changed.evidence.report[offset] ^= bit;
        }
        for len in (0..self.evidence.report.len() - 100).rev().step_by(97).chain([0]) {
            changed.evidence.report.truncate(len);
            assert!(changed.verify().is_err(), "{platform}: {len} bytes");
        }
    }

    /// Returns at least one offset in every signed field and signature. Each range is walked in
    /// steps no larger than its smallest field, or byte by byte if `HOMING_EXHAUSTIVE` is set.
    fn signed_offsets(&self) -> Vec<usize> {
        let (report, len) = (&self.evidence.report, self.evidence.report.len());
        let enclave =
            |at: usize| [(at..at + 384 + 64, 16), (at + 256..at + 260, 2), (at + 20..at + 21, 1)];
        let ranges: Vec<(Range<usize>, usize)> = match self.platform {
            Platform::Sgx => {
                [[(0..48, 2), (436..564, 16), (1_014..1_046, 16)], enclave(48), enclave(564)]
                    .concat()
            }
            Platform::Tdx => {
                let end = dcap_qvl::quote::Quote::parse(report).unwrap().signed_length();
                let own = [(0..54, 2), (54..end, 8), (end + 4..end + 132, 16)];
                [&own[..], &enclave(end + 138), &[(end + 588..end + 620, 16)]].concat()
            }
            Platform::Snp => {
                vec![(0..0x50, 1), (0x50..len, 16), (0x180..0x18b, 1), (0x1e0..0x208, 1)]
            }
            Platform::Nitro => vec![(0..120, 4), (120..len, 47), (len - 200..len, 3)],
            Platform::Nvidia => {
                vec![(0..52, 1), (52..len, 47), (len - 550..len - 420, 1), (len - 220..len - 96, 1)]
            }
        };
        let exhaustive = std::env::var_os("HOMING_EXHAUSTIVE").is_some();
        ranges
            .into_iter()
            .flat_map(|(range, step)| range.step_by(if exhaustive { 1 } else { step }))
            .collect()
    }
}

#[test]
fn simulated_evidence_is_tamper_proof() {
    for platform in Platform::ALL {
        Machine::new(platform, Variant::Healthy).case().assert_tamper_proof();
    }
}

#[test]
fn a_root_that_comes_with_the_evidence_is_not_trusted() {
    for platform in Platform::ALL {
        let case = Machine::new(platform, Variant::Healthy).case();
        Case { roots: Roots::vendors(), ..case }.assert_refused("not a trusted root");
    }
}

#[test]
fn evidence_has_one_bounded_encoding() {
    let evidence = Evidence { report: vec![1], endorsements: vec![vec![2, 3]] };
    assert_eq!(evidence.to_bytes(), [0x82, 0x41, 1, 0x42, 2, 3]);
    assert_eq!(Evidence::from_bytes(&evidence.to_bytes()).unwrap(), evidence);
    let long = Evidence { endorsements: vec![Vec::new(); 25], ..evidence }.to_bytes();
    for bytes in [&[0x80][..], &[0x81, 0x41, 1, 0], &[0x9f, 0x41, 1, 0xff], &long] {
        assert!(Evidence::from_bytes(bytes).is_err(), "{bytes:?}");
    }
}

#[test]
fn reports_are_read_as_tools_and_editors_save_them() {
    for platform in Platform::ALL {
        let report = Machine::new(platform, Variant::Healthy).case().evidence.report;
        let hex = format!("\u{feff}0x{}\r\n", data_encoding::HEXUPPER.encode(&report));
        let utf_16 = hex.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in
            [report.clone(), hex.into(), utf_16, data_encoding::BASE64_MIME.encode(&report).into()]
        {
            assert_eq!(Evidence::from_file(&file).unwrap().report, report);
        }
    }
}
