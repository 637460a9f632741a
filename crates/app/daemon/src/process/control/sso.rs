//! Starts an API process's clients of identity providers.

use std::sync::Arc;

use api_identity::SingleSignOn;
use identity::Identity;
use identity_backends::oidc::Registry;
use store::View;
use telemetry::problems::ProblemKind;

use super::base::Base;

/// Returns the state of the login routes.
pub(super) fn start(base: &Base, view: &Arc<View>, identity: &Arc<Identity>) -> SingleSignOn {
    let providers = Registry::new(identity);
    base.world.spawn("identity provider keys", Arc::clone(&providers).maintain(Arc::clone(view)));
    let reported = Arc::clone(&providers);
    base.health.add_problem_source(ProblemKind::IdentityProviderFailing, move || reported.list_problems());
    let cell = base.plan.home.cell.name.clone();
    SingleSignOn {
        identity: Arc::clone(identity),
        providers,
        settings: Arc::clone(&base.settings),
        console_cookie: Arc::new(move |token: &str| api_console::session_cookie(&cell, Some(token))),
    }
}
