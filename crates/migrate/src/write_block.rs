//! Makes the source of a migration refuse puts and new leases, by means of the NOSPACE alarm.

use sternpost_proto::etcdserverpb::{self as pb, alarm_request::AlarmAction};
use tonic::Status;

/// The state of this migration's alarm. An alarm that was already active is left alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteBlock {
    /// No alarm was requested.
    #[default]
    Off,
    /// The request to activate the alarm is pending or has failed. It may have taken effect anyway.
    Requested,
    /// The source has confirmed the alarm.
    On,
}

/// Sends an alarm request to the source.
pub trait SendAlarm: AsyncFn(pb::AlarmRequest) -> Result<pb::AlarmResponse, Status> {}

impl<F: AsyncFn(pb::AlarmRequest) -> Result<pb::AlarmResponse, Status>> SendAlarm for F {}

impl WriteBlock {
    /// Activates the alarm.
    pub async fn raise(&mut self, send: impl SendAlarm) -> Result<(), Status> {
        if *self == Self::On {
            return Ok(());
        }
        let found = send(request(AlarmAction::Get, 0)).await?;
        if found.alarms.is_empty() {
            *self = Self::Requested;
            let member = found.header.unwrap_or_default().member_id;
            send(request(AlarmAction::Activate, member)).await?;
        }
        if *self == Self::Requested {
            *self = Self::On;
        }
        Ok(())
    }

    /// Deactivates the alarm, if this migration may have activated it.
    pub async fn release(&mut self, send: impl SendAlarm) -> Result<(), Status> {
        if *self == Self::Off {
            return Ok(());
        }
        if let Some(active) = send(request(AlarmAction::Get, 0)).await?.alarms.first() {
            send(request(AlarmAction::Deactivate, active.member_id)).await?;
        }
        *self = Self::Off;
        Ok(())
    }
}

fn request(action: AlarmAction, member_id: u64) -> pb::AlarmRequest {
    pb::AlarmRequest {
        action: action.into(),
        member_id,
        alarm: pb::AlarmType::Nospace.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// A mock source that activates the alarm when asked, but whose response to that request is
    /// lost.
    fn source(is_active: &Cell<bool>) -> impl SendAlarm {
        async move |request: pb::AlarmRequest| {
            match request.action() {
                AlarmAction::Get => {}
                AlarmAction::Deactivate => is_active.set(false),
                AlarmAction::Activate => {
                    is_active.set(true);
                    return Err(Status::unavailable("the response is lost"));
                }
            }
            Ok(pb::AlarmResponse {
                header: None,
                alarms: Vec::from_iter(is_active.get().then(Default::default)),
            })
        }
    }

    #[tokio::test]
    async fn an_alarm_whose_response_was_lost_is_released() {
        for retries in [false, true] {
            let (is_active, mut block) = (Cell::new(false), WriteBlock::Off);
            block.raise(source(&is_active)).await.unwrap_err();
            assert_eq!(block, WriteBlock::Requested);
            if retries {
                block.raise(source(&is_active)).await.unwrap();
                assert_eq!(block, WriteBlock::On);
            }
            block.release(source(&is_active)).await.unwrap();
            assert!(!is_active.get());
        }
    }

    #[tokio::test]
    async fn an_earlier_alarm_stays() {
        let (is_active, mut block) = (Cell::new(true), WriteBlock::Off);
        block.raise(source(&is_active)).await.unwrap();
        block.release(source(&is_active)).await.unwrap();
        assert!(is_active.get());
    }
}
