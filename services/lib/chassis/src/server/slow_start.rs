//! Explains why a role is slow to start serving. If the role's port stayed closed in the meantime,
//! the process would look dead to `ensemble ps`.

use std::future::{pending, ready};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::base::settings::CommonSettings;
use crate::base::shutdown::Shutdown;
use crate::context::Chassis;
use crate::context::waiting::Waiting;
use crate::server::services::Services;

/// How long a start may take before the process opens its port to explain it.
const USUAL_START: Duration = Duration::from_secs(3);
/// How long the temporary server's open connections may delay the role.
const GRACE: Duration = Duration::from_millis(200);

impl Chassis {
    /// Runs `work` that the role needs before it can serve, such as a registration. If that takes
    /// long, the port answers health checks meanwhile, with the text of `waiting`.
    ///
    /// # Errors
    ///
    /// `work` fails, or the address cannot be used.
    pub async fn before_serving<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
        waiting: impl Fn() -> String + Send + Sync + 'static,
    ) -> anyhow::Result<T> {
        let mut work = pin!(work);
        if let Ok(result) = timeout(USUAL_START, &mut work).await {
            return result;
        }
        let mut services = Services::default().explained_by(move || ready(Some(waiting())));
        let never_ready = watch::Sender::new(false);
        services.ready.push(("the process", never_ready.subscribe()));
        let shutdown = Shutdown::default();
        let server = self.temporary(shutdown.clone()).serve(services, pending());
        let work = async {
            let result = work.await;
            shutdown.request();
            result
        };
        // The role binds the same ports next, so wait until this server has closed them. If it were
        // only dropped, its tasks would keep the ports until the runtime got around to them.
        tokio::try_join!(work, server).map(|(value, ())| value)
    }

    /// Returns a chassis for a server that can stop without ending the process.
    fn temporary(&self, shutdown: Shutdown) -> Self {
        let common = CommonSettings { grace: GRACE, ..self.common.clone() };
        let waiting = Waiting::default();
        Self { listener: Arc::default(), waiting, common, shutdown, ..self.clone() }
    }
}
