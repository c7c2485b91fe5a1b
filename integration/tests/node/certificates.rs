//! The commands accept and refuse the same certificates as curl. OpenSSL creates them.

use tailwater_integration::server::command;
use tailwater_integration::{ServerConfig, skip};
use tokio::process::Command;

/// Defines `cert NAME COMMON_NAME ISSUER [EXTENSION…]`, and creates the certificates. `NAME.chain`
/// also has those of the issuers.
const CREATE: &str = r#"
cert() {
    name=$1 common=$2 issuer=$3; shift 3
    openssl req -new -newkey ${key:-ec -pkeyopt ec_paramgen_curve:P-256} -nodes -keyout $name.key -subj /CN=$common -out csr
    signer="-CA $issuer.pem -CAkey $issuer.key -set_serial 7"
    [ $issuer = self ] && signer="-signkey $name.key"
    printf '%s\n' "$@" > extensions
    openssl x509 -req -in csr $signer -days ${days:-2} ${1:+-extfile extensions} -out $name.pem
    cat $name.pem $issuer.chain > $name.chain
}
: > self.chain
ca=basicConstraints=critical,CA:TRUE here=subjectAltName=DNS:localhost
(days=0; cert expired localhost self $ca; cert expired-ca expired-ca self $ca)
(key=rsa:2048; cert own-ca localhost self $ca $here; cert v1 localhost self)
(key=ed25519; cert common localhost self $ca)
cert root root self $ca
cert namesake root self $ca
cert v1-root v1-root self
cert middle middle root $ca,pathlen:0
cert too-deep too-deep middle $ca
cert plain plain root
cert no-ca no-ca root basicConstraints=CA:FALSE
cert bound bound root $ca 'nameConstraints=critical,permitted;DNS:logs.test'
cert local local root $ca 'nameConstraints=critical,permitted;DNS:localhost'
for above in root v1-root middle too-deep plain no-ca expired-ca local; do cert by-$above localhost $above; done
cert by-bound x bound $here
cert modern x middle $here
cert elsewhere localhost self $ca subjectAltName=DNS:logs.test
cert other-common logs.test root
cert client localhost root extendedKeyUsage=clientAuth
cert critical localhost root 1.2.3.4=critical,ASN1:NULL
cert pinned dev.test self basicConstraints=CA:FALSE subjectAltName=DNS:dev.test
cert short-root short-root self $ca,pathlen:0
cert below-short below-short short-root $ca
cert client-root client-root self $ca extendedKeyUsage=clientAuth
cert no-sign-root no-sign-root self $ca keyUsage=digitalSignature
cert no-sign no-sign root $ca keyUsage=digitalSignature
cert policies policies self $ca policyConstraints=critical,requireExplicitPolicy:0 inhibitAnyPolicy=critical,0
for above in pinned expired-ca below-short client-root no-sign-root no-sign policies; do
    cert modern-by-$above x $above $here
done
cert lists x root $here keyUsage=cRLSign
cert listed x root $here crlDistributionPoints=critical,URI:http://logs.test/list
openssl x509 -in root.pem -addtrust serverAuth -out trusted.pem
openssl x509 -in root.pem -addreject serverAuth -out rejected.pem
{ printf '\357\273\277'; cat root.pem namesake.pem | sed 's/$/\r/'; } > windows.pem
sleep 1
"#;

/// The server's certificate, the trusted file, and a part of the error; empty if there is none.
const CASES: [(&str, &str, &str); 35] = [
    ("own-ca", "own-ca", ""),
    ("v1", "v1", ""),
    ("common", "common", ""),
    ("by-root", "root", ""),
    ("by-root", "trusted", ""),
    ("by-root", "windows", ""),
    ("by-v1-root", "v1-root", ""),
    ("by-middle", "root", ""),
    ("by-middle", "middle", ""),
    ("by-local", "root", ""),
    ("modern", "modern", ""),
    ("modern", "root", ""),
    ("expired", "expired", "has expired"),
    ("by-expired-ca", "expired-ca", "has expired"),
    ("own-ca", "root", "not trusted"),
    ("own-ca", "v1", "not trusted"),
    ("by-root", "namesake", "not trusted"),
    ("by-root", "rejected", "no certificate"),
    ("by-plain", "root", "is no CA"),
    ("by-no-ca", "no-ca", "is no CA"),
    ("by-too-deep", "root", "pathlen"),
    ("by-bound", "root", "nameConstraints"),
    ("elsewhere", "elsewhere", "not valid for the name localhost"),
    ("other-common", "root", "not valid for the name localhost"),
    ("client", "root", "serverAuth"),
    ("critical", "root", "1.2.3.4"),
    ("modern-by-policies", "policies", ""),
    ("listed", "root", ""),
    // rustls accepts these.
    ("modern-by-pinned", "pinned", "is no CA"),
    ("modern-by-expired-ca", "expired-ca", "has expired"),
    ("modern-by-below-short", "short-root", "pathlen"),
    ("modern-by-client-root", "client-root", "serverAuth"),
    ("modern-by-no-sign-root", "no-sign-root", "is no CA"),
    ("modern-by-no-sign", "root", "is no CA"),
    ("lists", "root", "keyUsage"),
];

#[tokio::test]
async fn certificates_are_judged_as_by_curl() {
    let folder = tempfile::tempdir().unwrap();
    let shell =
        async |script: &str| Command::new("sh").args(["-ec", script]).current_dir(&folder).output().await.unwrap();
    if !shell("openssl version; curl --version | grep OpenSSL").await.status.success() {
        return skip("certificates_are_judged_as_by_curl", "it needs openssl, and curl with OpenSSL");
    }
    let created = shell(CREATE).await;
    assert!(created.status.success(), "{created:?}");
    for (own, trusted, cause) in CASES {
        let files = folder.path().join(own).display().to_string();
        let tls = format!("server: {{http_tls_config: {{cert_file: {files}.chain, key_file: {files}.key}}}}");
        let server = ServerConfig::new(&tls).env("TAILWATER_INGESTER_WAL_ENABLED", "false").launch().await;
        let (url, ca) = (server.url().replace("http://127.0.0.1", "https://localhost") + "/", format!("{trusted}.pem"));
        let curl = shell(&format!("curl -sS --noproxy '*' --cacert {ca} {url}ready")).await;
        assert_eq!(curl.status.success(), cause.is_empty(), "curl, {own} with {ca}: {curl:?}");
        let ours =
            command(["query", "--addr", &url, "--tls-ca", &ca, "1"]).current_dir(&folder).output().await.unwrap();
        let text = String::from_utf8_lossy(&ours.stderr);
        assert!(ours.status.success() == cause.is_empty() && text.contains(cause), "{own} with {ca}: {text}");
    }
}
