//! Users, roles and permissions of a run, derived from the responses so far.

use crate::differential::users::AuthRequest;
use std::collections::{BTreeMap, BTreeSet};
use sternpost_proto::authpb::Permission;

/// The known users and permissions.
#[derive(Default)]
pub struct AuthState {
    /// Whether some users authenticate with certificates. If so, the run's initial connection uses
    /// root's certificate.
    pub certified: bool,
    /// Whether authentication is on.
    pub enabled: bool,
    /// How many operations had been generated when authentication was last disabled.
    pub off_since: usize,
    /// The current password of each user.
    pub passwords: BTreeMap<String, String>,
    /// The users that have lost their password since their last login.
    pub revoked: BTreeSet<String>,
    /// Permissions granted so far, with their role.
    pub granted: Vec<(String, Permission)>,
}

impl AuthState {
    /// Records a request that both servers have accepted. Returns true if the request enabled
    /// authentication, in which case all users need new tokens.
    pub fn learn(&mut self, auth_op: &AuthRequest, drawn: usize) -> bool {
        match auth_op {
            AuthRequest::Enable if !self.enabled => {
                self.enabled = true;
                return true;
            }
            AuthRequest::Disable => (self.enabled, self.off_since) = (false, drawn),
            AuthRequest::UserAdd(request) => {
                let password = request.password.clone();
                self.passwords.insert(request.name.clone(), password);
            }
            AuthRequest::ChangePassword(request) => {
                self.revoked.insert(request.name.clone());
                let password = request.password.clone();
                self.passwords.insert(request.name.clone(), password);
            }
            AuthRequest::UserDelete(request) => {
                self.revoked.insert(request.name.clone());
                self.passwords.remove(&request.name);
            }
            AuthRequest::RoleDelete(request) => {
                self.granted.retain(|(role, _)| *role != request.role);
            }
            AuthRequest::GrantPermission(request) => {
                let permission = request.perm.clone().unwrap_or_default();
                self.granted.push((request.name.clone(), permission));
            }
            _ => {}
        }
        false
    }
}
