//! Request messages in every form that clients send: split, joined and compressed.

use super::*;
use futures_util::stream;
use http_body::Frame;
use http_body_util::StreamBody;
use std::{convert::Infallible, future::poll_fn};
use tonic::{
    Code,
    codec::{EncodeBody, EncodeBuf, Encoder, SingleMessageCompressionOverride},
};

fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
    let mut bytes = vec![flag];
    bytes.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
    bytes.extend(message);
    bytes
}

async fn read_in_pieces(bytes: &[u8], piece: usize) -> UnaryBody {
    let frames: Vec<_> = bytes
        .chunks(piece)
        .map(|piece| Ok::<_, Infallible>(Frame::data(Bytes::copy_from_slice(piece))))
        .collect();
    let mut body = StreamBody::new(stream::iter(frames));
    read(&mut body, 1000).await.unwrap()
}

#[tokio::test]
async fn single_message_is_read_with_any_chunk_size() {
    let bytes = framed(0, b"a message");
    for piece in 1..=bytes.len() {
        match read_in_pieces(&bytes, piece).await {
            UnaryBody::Message(message) => assert_eq!(&message[..], b"a message"),
            UnaryBody::Other(_) => panic!("pieces of {piece}"),
        }
    }
}

#[tokio::test]
async fn other_bodies_are_left_to_tonic() {
    let two = [framed(0, b"one"), framed(0, b"two")].concat();
    let cut = &framed(0, b"cut off")[..9];
    for bytes in [&two[..], cut, &framed(1, b"compressed"), &[0, 0], &[]] {
        match read_in_pieces(bytes, 4).await {
            UnaryBody::Message(_) => panic!("{bytes:?}"),
            UnaryBody::Other(kept) => assert_eq!(kept, bytes),
        }
    }
}

/// Passes bytes through tonic's encoder, which can compress them.
struct RawEncoder;

impl Encoder for RawEncoder {
    type Item = &'static [u8];
    type Error = Status;

    fn encode(&mut self, item: &'static [u8], target: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put_slice(target, item);
        Ok(())
    }
}

/// A request body with compressed messages.
fn compressed(messages: &'static [&'static [u8]]) -> Body {
    let messages = stream::iter(messages.iter().map(|message| Ok(*message)));
    Body::new(EncodeBody::new_server(
        RawEncoder,
        messages,
        Some(CompressionEncoding::Gzip),
        SingleMessageCompressionOverride::default(),
        None,
    ))
}

#[tokio::test]
async fn compressed_message_is_decompressed() {
    let gzip = Some(CompressionEncoding::Gzip);
    let message = read_message(&mut compressed(&[b"a message"]), gzip, 1000).await;
    assert_eq!(&message.unwrap()[..], b"a message");
    let plain = Bytes::from(framed(0, b"a message"));
    let message = read_message(&mut Full::new(plain), gzip, 1000).await;
    assert_eq!(&message.unwrap()[..], b"a message");
}

#[tokio::test]
async fn malformed_body_is_rejected() {
    let refusal = async |bytes: Vec<u8>| {
        let refused = read_message(&mut Full::new(Bytes::from(bytes)), None, 1000).await;
        let status = refused.unwrap_err();
        assert_eq!(status.code(), Code::Internal);
        status.message().to_owned()
    };
    assert_eq!(refusal(Vec::new()).await, "Missing request message.");
    assert!(refusal(vec![0, 0]).await.contains("EOF"));
    let compressed = refusal(framed(1, b"compressed")).await;
    assert!(compressed.contains("no grpc-encoding"), "{compressed}");
}

#[test]
fn only_gzip_is_supported() {
    let of = |name| {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-encoding", HeaderValue::from_static(name));
        encoding(&headers)
    };
    assert_eq!(encoding(&HeaderMap::new()).unwrap(), None);
    assert_eq!(of("identity").unwrap(), None);
    assert_eq!(of("gzip").unwrap(), Some(CompressionEncoding::Gzip));
    let refusal = of("zstd").unwrap_err();
    assert_eq!(refusal.code(), Code::Unimplemented);
    assert_eq!(
        refusal.metadata().get("grpc-accept-encoding").unwrap(),
        "gzip,identity"
    );
}

#[tokio::test]
async fn plain_and_compressed_streams_yield_the_same_messages() {
    let plain = [framed(0, b"one"), framed(0, b""), framed(0, b"three")].concat();
    let coded = compressed(&[b"one", b"", b"three"]);
    let gzip = Some(CompressionEncoding::Gzip);
    for (body, encoding) in [(Body::from(plain), None), (coded, gzip)] {
        let requests = Requests {
            body,
            encoding,
            bytes_max: 1000,
            needs_leader: false,
        };
        let (mut messages, mut seen) = (requests.messages(), Vec::new());
        while let Some(more) = poll_fn(|cx| messages.poll_more(cx)).await {
            more.unwrap();
            while let Some(message) = messages.next().unwrap() {
                seen.push(message);
            }
        }
        assert_eq!(seen, [&b"one"[..], b"", b"three"]);
    }
}

/// The size limit doesn't include the prefix of the message.
#[tokio::test]
async fn the_largest_message_may_arrive_in_pieces() {
    let bytes = framed(0, &[7; 1000]);
    for piece in [999, 1001, 1004] {
        match read_in_pieces(&bytes, piece).await {
            UnaryBody::Message(message) => assert_eq!(message.len(), 1000),
            UnaryBody::Other(rest) => panic!("{} bytes in pieces of {piece}", rest.len()),
        }
    }
}
