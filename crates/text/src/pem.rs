//! PEM files: certificates, keys and revocation lists.
//!
//! Text between sections is a comment, in any encoding. So is a line that begins with `#`.

use crate::decode_lossy;
use ::pem::Pem;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";

/// Why a PEM file can't be used completely. Sections count from 1. The text follows a file's name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// An END line has no BEGIN line.
    #[error("is damaged PEM: section {0} has no BEGIN line; copy that section again")]
    NoBegin(usize),
    /// A BEGIN line has no END line with the same label.
    #[error("is damaged PEM: section {0} has no matching END line; copy that section again")]
    NoEnd(usize),
    /// The content of a section can't be decoded.
    #[error("is damaged PEM: section {0} is not valid base64; copy that section again")]
    NotBase64(usize),
    /// A section has certificates in a form such as `TRUSTED CERTIFICATE` or `PKCS7`.
    #[error(
        "holds a certificate in an unsupported form in section {0}: convert it to a CERTIFICATE section with openssl"
    )]
    WrappedCertificate(usize),
    /// A DER file, or one in another encoding, was joined to the sections.
    #[error("mixes PEM with binary data or another encoding: save all parts as PEM in UTF-8")]
    Mixed,
    /// The file should have a certificate.
    #[error("holds no certificate: it must be PEM with a CERTIFICATE section")]
    NoCertificate,
}

/// All sections of a file.
pub fn sections(file: &[u8]) -> Result<Vec<Pem>, PemError> {
    let (text, _) = decode_lossy(file);
    if text.contains(BEGIN) && has_unread_part(file, &text) {
        return Err(PemError::Mixed);
    }
    // The parser would take a blank line for the end of a section's headers.
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let text = lines.collect::<Vec<_>>().join("\n");
    // The parser skips an incomplete section, so it gets one section at a time.
    let mut parts = text.split(BEGIN);
    if parts.next().is_some_and(|before| before.contains(END)) {
        return Err(PemError::NoBegin(1));
    }
    parts.zip(1..).map(section).collect()
}

/// The certificates of a file, in DER. Keys and their parameters are left out.
pub fn certificates(file: &[u8]) -> Result<Vec<Vec<u8>>, PemError> {
    let mut found = Vec::new();
    for (section, number) in sections(file)?.into_iter().zip(1..) {
        if section.tag() == "CERTIFICATE" {
            found.push(section.into_contents());
        } else if section.tag().ends_with("CERTIFICATE") || section.tag() == "PKCS7" {
            return Err(PemError::WrappedCertificate(number));
        }
    }
    if found.is_empty() {
        Err(PemError::NoCertificate)
    } else {
        Ok(found)
    }
}

/// Whether a part would pass for a comment only because it is not text in the file's encoding.
fn has_unread_part(file: &[u8], text: &str) -> bool {
    let is_binary = |it: char| it.is_ascii_control() && !it.is_whitespace();
    let is_wide = encoding_rs::Encoding::for_bom(file).is_some_and(|it| it.0 != encoding_rs::UTF_8);
    // Some programs end a text with one of these characters.
    text.trim_end_matches(['\0', '\u{1a}']).contains(is_binary)
        || is_wide && file.windows(BEGIN.len()).any(|it| it == BEGIN.as_bytes())
}

/// Parses the text between one `BEGIN` and the next.
fn section((part, number): (&str, usize)) -> Result<Pem, PemError> {
    if part.matches(END).count() > 1 {
        return Err(PemError::NoBegin(number + 1));
    }
    ::pem::parse(format!("{BEGIN}{part}")).map_err(|error| match error {
        ::pem::PemError::InvalidData(_) => PemError::NotBase64(number),
        _ => PemError::NoEnd(number),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nb25l\n-----END CERTIFICATE-----\n";
    const TWO: &str = "-----BEGIN CERTIFICATE-----\ndH\ndv\n-----END CERTIFICATE-----\n";

    #[test]
    fn joined_files_are_read_completely() {
        let plain = format!("{ONE}{TWO}");
        let key = ONE.replace("CERTIFICATE", "EC PARAMETERS");
        let disabled: String = ONE.lines().map(|line| format!("# {line}\n")).collect();
        let texts = [
            format!("\u{feff}{ONE}\u{feff}{TWO}"),
            plain.replace('\n', "\r\n"),
            plain.replace('\n', "\n\n"),
            plain.replace('\n', "\n  "),
            format!("{}{}", ONE.trim_end(), TWO.trim_end()),
            format!("Certificate:\n    Data:\n\n{ONE}{key}{disabled}subject=CN = two\n{TWO}end"),
        ];
        let marked = format!("\u{feff}{plain}");
        let wide = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let latin = [b"friendlyName: \xe4\n".as_slice(), plain.as_bytes()].concat();
        let files = texts.map(String::into_bytes);
        for file in files.into_iter().chain([wide, latin]) {
            assert_eq!(certificates(&file).unwrap(), [b"one", b"two"], "{file:?}");
        }
    }

    #[test]
    fn parts_in_different_forms_are_refused() {
        let wide = Vec::from_iter(
            format!("\u{feff}{TWO}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes),
        );
        for part in [&wide[..], b"\x30\x82\x01\x02\x06"] {
            for file in [
                [part, ONE.as_bytes()].concat(),
                [ONE.as_bytes(), part].concat(),
            ] {
                assert_eq!(certificates(&file), Err(PemError::Mixed), "{file:?}");
            }
        }
        assert!(certificates(format!("{ONE}\0").as_bytes()).is_ok());
    }

    #[test]
    fn a_section_that_would_be_lost_is_refused() {
        let headless = TWO.replace("-----BEGIN", "----BEGIN");
        let trusted = TWO.replace("CERTIFICATE", "TRUSTED CERTIFICATE");
        let cut = &TWO[..32];
        for (file, expected) in [
            (format!("{headless}{ONE}"), PemError::NoBegin(1)),
            (format!("{ONE}{headless}"), PemError::NoBegin(2)),
            (format!("{ONE}#{TWO}"), PemError::NoBegin(2)),
            (format!("{cut}{ONE}"), PemError::NoEnd(1)),
            (format!("{ONE}{cut}"), PemError::NoEnd(2)),
            (ONE.replace("b25l", "b2!l"), PemError::NotBase64(1)),
            (format!("{ONE}{trusted}"), PemError::WrappedCertificate(2)),
            (String::new(), PemError::NoCertificate),
        ] {
            assert_eq!(certificates(file.as_bytes()), Err(expected), "{file}");
        }
    }
}
