//! The choice of the keys with which a server under access control signs
//! (docs/adr/0033-cookie-keys.md).
//!
//! Invariant: a short secret signs nothing that a client gets, because the client could guess it
//! offline. The exception lasts while a member of release 0.2.0, which signs with it anyway, runs.

use std::sync::Arc;

use tailwater_querier::{Querier, run_blocking};

use super::Access;
use super::keyring::exchange;
use super::seal::Sealer;
use super::signed::Signer;
use crate::app::App;
use crate::pass::Passes;
use crate::resume_secret::Origin;

pub(super) struct Signing {
    pub(super) signer: Signer,
    pub(super) passes: Passes,
    /// The secret of resume tokens.
    secret: Option<Vec<u8>>,
    origin: Origin,
}

impl Access {
    /// Enables cookies and tickets. `secret` is that of resume tokens. Blocks.
    pub(crate) fn start_signing(&self, secret: Option<Vec<u8>>, origin: Origin, passes: Passes, querier: &Querier) {
        // The key must be on the disk before it signs, or a crash would end the first sign-ins.
        if origin != Origin::LongSecret {
            self.keyring.refresh();
            run_blocking(|| self.keyring.save());
        }

        let signer = Signer::new(Sealer::new(Arc::clone(&self.keyring), secret.as_deref(), origin));
        self.signing.get_or_init(|| Signing { signer, passes, secret, origin });
        self.replace_short_secret(querier);
    }

    /// Makes resume tokens and passes use the keys of the keyring in place of a short secret.
    fn replace_short_secret(&self, querier: &Querier) {
        let Some(Signing { passes, secret: Some(secret), origin: Origin::ShortSecret, .. }) = self.signing.get() else {
            return;
        };

        let mut secrets = self.keyring.resume_keys();
        if self.keyring.has_legacy_member() {
            secrets.insert(0, secret.clone());
            passes.set_secrets(&secrets);
        } else {
            passes.set_secrets(&secrets);
            // Resume tokens of earlier releases stay valid.
            secrets.push(secret.clone());
        }
        querier.set_resume_secrets(&secrets);
    }

    /// Keeps the signing keys current, saved and shared until the future is dropped.
    pub(crate) async fn keep_keys(self: Arc<Self>, app: Arc<App>) {
        let maintaining = async {
            if self.signing.get().is_some_and(|signing| signing.origin != Origin::LongSecret) {
                self.keyring.maintain(|| self.replace_short_secret(&app.querier)).await;
            }
        };
        let sharing = async {
            if let Some(cluster) = &app.cluster {
                exchange::run(&self.keyring, &cluster.local.name, cluster.members.clone(), &cluster.send_keys).await;
            }
        };
        tokio::join!(maintaining, sharing);
    }
}
