//! Reference integrity manifests (RIMs): the measurements that NVIDIA publishes for each driver
//! and VBIOS, as SWID tags with an enveloped XML signature.
//!
//! Only NVIDIA's profile is accepted: Canonical XML 1.1, SHA-384 and ECDSA P-384 over the whole
//! document. The algorithms and references declared in a file cannot override it.

use std::collections::BTreeMap;

use roxmltree::{Document, Node, ParsingOptions};
use sha2::{Digest, Sha384};

use super::canonical::canonicalize;
use crate::collateral::Kind;
use crate::error::printable;
use crate::limits::{CHAIN_CERTIFICATES_MAX, XML_NODES_MAX};
use crate::{VerifyError, reader, x509};

const HASH_NAMESPACE: &str = "http://www.w3.org/2001/04/xmlenc#sha384";

/// A manifest whose signature has not been checked.
pub(crate) struct Rim<'a> {
    document: Document<'a>,
    /// The product and the version, such as `GH100 550.90.07`.
    pub(crate) subject: String,
    /// The signer's chain, leaf first. Never empty.
    pub(crate) certificates: Vec<Vec<u8>>,
}

impl<'a> Rim<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, VerifyError> {
        let options = ParsingOptions {
            nodes_limit: XML_NODES_MAX,
            allow_dtd: false,
            ..ParsingOptions::default()
        };
        let text = str::from_utf8(bytes).map_err(invalid)?;
        let document = Document::parse_with_options(text, options).map_err(invalid)?;
        let root = document.root_element();
        let meta = find(root, &["Meta"])?;
        let subject =
            [attribute(meta, "product")?, attribute(meta, "colloquialVersion")?].join(" ");
        let certificates: Vec<_> = find(root, &["Signature", "KeyInfo", "X509Data"])?
            .children()
            .filter(|node| node.tag_name().name() == "X509Certificate")
            .take(CHAIN_CERTIFICATES_MAX)
            .map(base64_text)
            .collect::<Result<_, _>>()?;
        if certificates.is_empty() {
            return Err(invalid("it contains no certificate"));
        }
        Ok(Self { document, subject: printable(&subject).to_uppercase(), certificates })
    }

    /// Checks that the first certificate signed the document.
    pub(crate) fn check_signature(&self) -> Result<(), VerifyError> {
        let root = self.document.root_element();
        let signature = find(root, &["Signature"])?;
        let info = find(signature, &["SignedInfo"])?;
        let (content, signed) =
            canonicalize(root, Some(signature)).zip(canonicalize(info, None)).ok_or_else(|| {
                invalid("it is nested too deeply or has a processing instruction")
            })?;
        let digest = base64_text(find(info, &["Reference", "DigestValue"])?)?;
        let value = base64_text(find(signature, &["SignatureValue"])?)?;
        let signer = x509::parse(&self.certificates[0])?;
        if digest == Sha384::digest(content)[..]
            && x509::signed_p384(&signer, signed.as_bytes(), &value)
        {
            return Ok(());
        }
        Err(VerifyError::Signature { what: Kind::Rim.describe(&self.subject) })
    }

    /// Returns the accepted digests for each active measurement.
    pub(super) fn references(&self) -> Result<BTreeMap<usize, Vec<Vec<u8>>>, VerifyError> {
        let mut references = BTreeMap::new();
        let resources =
            find(self.document.root_element(), &["Payload"])?.children().filter(Node::is_element);
        for resource in resources.filter(|node| node.attribute("active") != Some("False")) {
            let number = |name| attribute(resource, name)?.parse::<usize>().map_err(invalid);
            let digests = (0..number("alternatives")?)
                .map(|n| reader::hex(resource.attribute((HASH_NAMESPACE, &*format!("Hash{n}")))?))
                .collect::<Option<_>>()
                .ok_or_else(|| invalid("a digest is missing or not hex"))?;
            if references.insert(number("index")?, digests).is_some() {
                return Err(invalid("a measurement appears twice"));
            }
        }
        if references.is_empty() {
            return Err(invalid("it has no active measurements"));
        }
        Ok(references)
    }
}

/// Follows a path of child elements, each of which must be unique.
fn find<'a, 'input>(
    start: Node<'a, 'input>,
    path: &[&str],
) -> Result<Node<'a, 'input>, VerifyError> {
    path.iter().try_fold(start, |parent, name| {
        let mut found = parent.children().filter(|child| child.tag_name().name() == *name);
        let only = found.next().filter(|_| found.next().is_none());
        only.ok_or_else(|| invalid(format!("expected exactly one {name} element")))
    })
}

fn attribute<'a>(node: Node<'a, '_>, name: &str) -> Result<&'a str, VerifyError> {
    node.attribute(name).ok_or_else(|| invalid(format!("the attribute {name} is missing")))
}

fn base64_text(node: Node<'_, '_>) -> Result<Vec<u8>, VerifyError> {
    let name = node.tag_name().name();
    node.text().and_then(reader::base64).ok_or_else(|| invalid(format!("{name} is not Base64")))
}

fn invalid(reason: impl std::fmt::Display) -> VerifyError {
    VerifyError::malformed("RIM", reason)
}
