//! Streaming calls. Each message is a line of JSON, `{"result":...}`; an error is the last line,
//! `{"error":...}`.
//!
//! etcd sends a line as one HTTP chunk. Clients such as etcd3gw rely on that, and parse each chunk.

use super::{
    answers::ResponseMessages,
    errors,
    translator::{CHUNK_BYTES, Translator, framed, page},
    values::JsonValues,
};
use crate::{actor::Connection, memory::ConnectionMemory};
use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, Response};
use prost::DecodeError;
use std::{convert::Infallible, sync::Arc};
use sternpost_protojson::{BufferQueue, Escapes, MessageId, Printer, Route, Schema};
use tonic::Status;

/// Longer lines are split, because printing them at once would block the thread for long.
const LINE_CHUNK_BYTES: usize = 16 << 20;

impl Translator {
    /// Executes a method that returns a stream. The HTTP status depends on whether the stream
    /// starts with a message or with an error.
    pub(super) async fn stream(
        &self,
        route: &Route,
        headers: HeaderMap,
        body: Body,
        connection: &Connection,
    ) -> Result<Response<Body>, Status> {
        let body = if route.client_streaming {
            let values = JsonValues::new(body, self.calls.receive_max).on(&connection.account);
            requests(self.schema.clone(), route.request, values)
        } else {
            self.message(route.request, body, connection).await?.into()
        };
        let mut answers = self.call(route, headers, body, connection).await;
        let first = match answers.next().await {
            Some(Ok(first)) => first,
            Some(Err(refusal)) => return Ok(errors::stream_error_response(&refusal)),
            None => return Ok(Response::new(errors::lines([]))),
        };
        let lines = Lines {
            schema: self.schema.clone(),
            answer: route.answer,
            next: Some(first),
            answers: Some(answers),
            printer: None,
            account: connection.account.clone(),
        };
        let lines = stream::unfold(lines, |mut lines| async move {
            let part = lines.next().await?;
            Some((part, lines))
        });
        Ok(page(Body::from_stream(lines)))
    }
}

/// Converts the requests of a stream. As in etcd, an invalid request ends the request stream, but
/// the response stream continues.
fn requests(schema: Arc<Schema>, id: MessageId, values: JsonValues) -> Body {
    let requests = stream::unfold((schema, values), move |(schema, mut values)| async move {
        let json = values.next().await?.ok()?;
        let message = framed(&schema, id, &json).ok()?;
        Some((Ok::<_, Infallible>(message), (schema, values)))
    });
    Body::from_stream(requests)
}

/// Prints the messages of a stream line by line.
struct Lines {
    schema: Arc<Schema>,
    answer: MessageId,
    /// A message that has been received but not yet printed.
    next: Option<BufferQueue>,
    /// The remaining messages; `None` after an error.
    answers: Option<ResponseMessages>,
    /// The message that is being printed.
    printer: Option<Printer>,
    account: ConnectionMemory,
}

impl Lines {
    /// The next line, or the next part of a long one.
    async fn next(&mut self) -> Option<Result<Bytes, DecodeError>> {
        let mut part = String::new();
        if self.printer.is_none() {
            let answer = match self.next.take() {
                Some(answer) => answer,
                None => match self.answers.as_mut()?.next().await? {
                    Ok(answer) => answer,
                    Err(status) => {
                        self.answers = None;
                        return Some(Ok(errors::line(&status).into()));
                    }
                },
            };
            part.push_str("{\"result\":");
            let schema = self.schema.clone();
            self.printer = Some(Printer::new(schema, self.answer, answer, Escapes::Html));
        }
        let chunk_bytes = if self.account.is_short() {
            CHUNK_BYTES
        } else {
            LINE_CHUNK_BYTES
        };
        let printed = self.printer.as_mut()?.print(&mut part, chunk_bytes);
        if let Ok(true) = printed {
            part.push_str("}\n");
            self.printer = None;
        }
        Some(printed.map(|_| self.account.attach(part.into())))
    }
}
