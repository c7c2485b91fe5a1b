//! Tests of ID tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;

use super::*;

const SECRET: &[u8] = b"0123456789abcdef0123456789abcdef";
const NOW: Timestamp = Timestamp(1_000_000_000_000);
const UNTIL: Timestamp = Timestamp(9_000_000_000_000);

fn rule(claim: &str, role: &str, tenant: Option<&str>) -> RoleMapping {
    let tenants = tenant.map(|tenant| Tenants::parse(&[tenant]).unwrap());
    RoleMapping { claim: claim.into(), role: role.into(), tenants }
}

fn config() -> OidcConfig {
    let mut config = OidcConfig { client_id: "logs".into(), ..OidcConfig::default() };
    config.provider.issuer = "i".into();
    config.provider.role_map = vec![rule("oncall", "admin", Some("*")), rule("staff", "read", None)];
    config
}

/// Verifies a usual token with these claims added or replaced. `null` removes one.
fn verify<'c>(config: &'c OidcConfig, changes: &Value) -> Result<IdToken<'c>, CredentialError> {
    let mut claims = json!({"iss": "i", "aud": "logs", "sub": "ann", "exp": 1300, "nonce": "n", "groups": ["oncall"]});
    let object = claims.as_object_mut().unwrap();
    object.extend(changes.as_object().unwrap().clone());
    object.retain(|_, value| !value.is_null());

    let message = [json!({"alg": "HS256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET), message.as_bytes());
    let text = format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature));

    IdToken::verify(config, &Keys::from_secret(SECRET).unwrap(), &text, "logs", Some("n"), NOW)
}

fn identity(config: &OidcConfig, changes: &Value) -> Result<Identity, CredentialError> {
    verify(config, changes)?.identity(&Roles::default(), UNTIL)
}

#[test]
fn sign_in_outlasts_its_id_token() {
    let identity = identity(&config(), &json!({})).unwrap();

    assert_eq!(identity.name, "ann");
    assert_eq!(identity.method, Method::Oidc);
    assert_eq!(identity.role.name(), "admin");
    assert_eq!(identity.tenants, Tenants::All);
    assert_eq!(identity.expires, Some(UNTIL));
}

#[test]
fn token_of_another_client_or_sign_in_is_refused() {
    for (changes, cause) in [
        (json!({"iss": "i/"}), Cause::Issuer),
        (json!({"aud": "wiki"}), Cause::Audience),
        (json!({"aud": "wiki", "azp": "logs"}), Cause::Audience),
        (json!({"aud": ["logs", "wiki"]}), Cause::Audience),
        (json!({"aud": ["logs", "wiki"], "azp": "wiki"}), Cause::Audience),
        (json!({"nonce": "other"}), Cause::Claim),
        (json!({"nonce": null}), Cause::Claim),
        (json!({"sub": null}), Cause::Claim),
        (json!({"exp": 900}), Cause::Expired),
        (json!({"iat": 1100}), Cause::NotYetValid),
    ] {
        assert_eq!(identity(&config(), &changes).unwrap_err().cause(), cause, "{changes}");
    }

    assert!(identity(&config(), &json!({"aud": ["logs", "wiki"], "azp": "logs"})).is_ok());
}

#[test]
fn user_info_adds_claims_but_replaces_none() {
    let config = config();
    assert!(!verify(&config, &json!({})).unwrap().lacks_claims());

    let mut token = verify(&config, &json!({"groups": ["staff"]})).unwrap();
    assert!(token.lacks_claims());
    assert!(token.add_user_info(br#"{"sub":"bob","tenants":["hr"]}"#).is_err());
    token.add_user_info(br#"{"sub":"ann","groups":["oncall"],"tenants":["shop"]}"#).unwrap();

    let identity = token.identity(&Roles::default(), UNTIL).unwrap();
    assert_eq!(identity.role.name(), "read");
    assert_eq!(identity.tenants.names(), ["shop"]);
}

#[test]
fn refusal_says_which_claim_gave_nothing() {
    for (changes, expected) in [
        (json!({"groups": ["sales"]}), r#"no role for ann: the claim groups is ["sales"], and no rule"#),
        (json!({"groups": null}), "the claim groups is missing"),
        (json!({"groups": null, "_claim_names": {"groups": "src1"}}), "leaves out the claim groups for its size"),
        (json!({"groups": ["staff"]}), "no valid tenant for ann: the rule of auth.oidc.role_map has no tenants"),
    ] {
        let Err(CredentialError::NotEntitled(text)) = identity(&config(), &changes) else { panic!("{changes}") };
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn unverified_address_is_no_name() {
    let mut config = config();
    config.provider.name_claim = "email".into();
    let with = |flag: Value| identity(&config, &json!({"email": "ann@example.com", "email_verified": flag}));

    assert!(with(json!(false)).is_err());
    assert!(with(json!("false")).is_err());
    assert_eq!(with(json!(true)).unwrap().name, "ann@example.com");
}

#[test]
fn unverified_address_gives_no_role() {
    let mut config = config();
    config.provider.role_claim = "email".into();
    config.provider.role_map = vec![rule("boss@example.com", "admin", Some("*"))];
    let mut token = verify(&config, &json!({"email": "boss@example.com"})).unwrap();

    assert!(token.lacks_claims());
    token.add_user_info(br#"{"sub":"ann","email_verified":false}"#).unwrap();

    assert_eq!(token.identity(&Roles::default(), UNTIL).unwrap_err().cause(), Cause::NotEntitled);
}

#[test]
fn sign_in_ends_only_with_its_own_rule() {
    let anchor = identity(&config(), &json!({})).unwrap().anchor;
    let is_kept = |change: fn(&mut IssuerConfig)| {
        let mut config = config();
        change(&mut config.provider);
        config.anchors().contains(&anchor)
    };

    assert_eq!(anchor, Digest::of(br#"["oidc","logs","groups",["oncall","admin"],["*"]]"#));
    assert!(is_kept(|provider| provider.role_map[1].role = "push".into()));
    assert!(is_kept(|provider| provider.role_map.reverse()));
    assert!(!is_kept(|provider| provider.role_map[0] = rule("oncall", "read", Some("*"))));
    assert!(!is_kept(|provider| provider.role_map[0] = rule("oncall", "admin", Some("shop"))));
    assert!(!is_kept(|provider| provider.role_map.clear()));
}

#[test]
fn groups_may_be_many_or_the_keys_of_an_object() {
    let mut many: Vec<_> = (0..2000).map(|number| format!("/corp/applications/app-{number}-readers")).collect();
    many.push("oncall".to_owned());

    for groups in [json!(many), json!({"oncall": {"17": "corp.example"}})] {
        assert_eq!(identity(&config(), &json!({"groups": groups})).unwrap().role.name(), "admin");
    }
    assert!(identity(&config(), &json!({"groups": {"oncall": false}})).is_err());
    assert!(identity(&config(), &json!({"aud": {"logs": true}})).is_err());
}
