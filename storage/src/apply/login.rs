//! Applies logins. The server verifies the password before it proposes the
//! login. This code rejects the login if the password has changed in the
//! meantime. The check runs at apply time, so that every member gets the same
//! result.

use super::Response;
use crate::{
    error::{ReadError, Rejection},
    event::StateChange,
    mvcc::write_txn::WriteTxn,
};
use sternpost_proto::internal::Login;

/// Applies the login in the entry at `index`. The stored state doesn't change.
pub(super) fn login(
    txn: &mut WriteTxn<'_>,
    login: &Login,
    index: u64,
) -> Result<Response, ReadError> {
    let auth = txn.auth();
    if !auth.is_enabled() {
        return Err(Rejection::AuthNotEnabled.into());
    }
    let user = auth.user(&login.user).ok_or(Rejection::AuthFailed)?;
    // etcd members don't check the password here, so with them only the proposer does.
    let has_changed = login.etcd_letters.is_empty() && user.password_index != login.password_index;
    if user.no_password || has_changed {
        return Err(Rejection::AuthFailed.into());
    }
    txn.changed(StateChange::LoggedIn(index));
    Ok(Response::Empty)
}
