//! Converts errors to and from `google.rpc.Status`. The details hold a [`wire::ErrorDetail`], which any gRPC
//! client can read.

use prost::Message;
use tasuki_identity::explain_tls;
use tasuki_proto::v1 as wire;
use tasuki_system::sanitise::chain;
use tonic::{Code, Status};

use crate::{
    AppError,
    error::{Exit, Problem},
};

const DETAIL_TYPE: &str = "type.googleapis.com/tasuki.v1.ErrorDetail";

/// `google.rpc.Status`, which `grpc-status-details-bin` holds by convention.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

impl From<AppError> for Status {
    fn from(error: AppError) -> Self {
        let (code, remedy, grpc) = (error.code().to_owned(), error.remedy().to_owned(), error.grpc());
        let message = error.to_string();
        let text = format!("{message} ({code}); {remedy}");
        let problems = if let AppError::Config(problems) = error { problems } else { Vec::new() };
        let problems = problems.into_iter().map(Into::into).collect();
        let detail = wire::ErrorDetail { code, message, remedy, problems };
        let details = RpcStatus {
            code: grpc as i32,
            // Must equal the outer message: clients such as Python's `rpc_status` reject a mismatch.
            message: text.clone(),
            details: vec![Any { type_url: DETAIL_TYPE.to_owned(), value: detail.encode_to_vec() }],
        };
        Self::with_details(grpc, text, details.encode_to_vec().into())
    }
}

/// A status without our detail is a transport error.
impl From<Status> for AppError {
    fn from(status: Status) -> Self {
        let Some(detail) = detail_of(&status) else { return transport_error(&status) };
        let problems: Vec<Problem> = detail.problems.into_iter().map(Into::into).collect();
        if !problems.is_empty() {
            return Self::Config(problems);
        }
        let exit = exit_of(status.code());
        Self::Coded { code: detail.code, message: detail.message, remedy: detail.remedy, exit }
    }
}

fn transport_error(status: &Status) -> AppError {
    match status.code() {
        Code::Unimplemented => {
            AppError::Failed("the node does not know this call: it runs another version".to_owned())
        }
        Code::DeadlineExceeded | Code::Cancelled => {
            AppError::Unreachable("the node did not answer in time".to_owned())
        }
        // TLS 1.3 refuses a client after the connection is made: then it is the call that fails.
        _ => AppError::Unreachable(match explain_tls(status) {
            Some(why) => format!("the connection to the node failed: {why}"),
            None => format!("the connection to the node failed: {}", chain(status)),
        }),
    }
}

fn detail_of(status: &Status) -> Option<wire::ErrorDetail> {
    let details = RpcStatus::decode(status.details()).ok()?.details;
    let ours = details.into_iter().find(|any| any.type_url == DETAIL_TYPE)?;
    wire::ErrorDetail::decode(ours.value.as_slice()).ok()
}

fn exit_of(code: Code) -> Exit {
    match code {
        Code::InvalidArgument => Exit::Usage,
        Code::NotFound => Exit::NotFound,
        Code::FailedPrecondition | Code::Aborted => Exit::Refused,
        Code::Unavailable | Code::Unknown => Exit::Unreachable,
        Code::PermissionDenied | Code::Unauthenticated => Exit::PermissionDenied,
        _ => Exit::Failed,
    }
}

impl From<Problem> for wire::ConfigProblem {
    fn from(problem: Problem) -> Self {
        let Problem { code, file, line, column, message, remedy, warning, rendered } = problem;
        Self { code, file, line, column, message, remedy, warning, rendered }
    }
}

impl From<wire::ConfigProblem> for Problem {
    fn from(problem: wire::ConfigProblem) -> Self {
        let wire::ConfigProblem { code, file, line, column, message, remedy, warning, rendered } = problem;
        Self { code, file, line, column, message, remedy, warning, rendered }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tasuki_core::registry::Refusal;

    use super::*;

    #[test]
    fn an_error_keeps_its_code_remedy_and_exit_over_the_wire() {
        for error in [
            AppError::Invalid("x".into()),
            AppError::Refused(Refusal::NoSuchGroup("web".into())),
            AppError::Refused(Refusal::Busy("web".into())),
            AppError::NoQuorum("1 of 3".into()),
            AppError::Unclear("leader lost".into()),
            AppError::Unauthenticated("no certificate".into()),
        ] {
            let status = Status::from(error.clone());
            let inside = RpcStatus::decode(status.details()).unwrap();
            assert_eq!((inside.message.as_str(), inside.code), (status.message(), status.code() as i32));
            let back = AppError::from(status);
            assert_eq!(back.code(), error.code());
            assert_eq!(back.remedy(), error.remedy());
            assert_eq!(back.to_string(), error.to_string());
            assert_eq!(back.exit(), error.exit(), "{error}");
        }
    }

    #[test]
    fn a_refused_configuration_keeps_each_mistake() {
        let problem = Problem { code: "TSK-1003".into(), line: 3, column: 1, ..Problem::default() };
        let error = AppError::Config(vec![problem]);
        assert_eq!(AppError::from(Status::from(error.clone())), error);
    }

    #[test]
    fn a_broken_connection_is_unreachable() {
        let error = AppError::from(Status::unavailable("connection reset"));
        assert_eq!(error.exit(), Exit::Unreachable);
    }
}
