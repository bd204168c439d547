use crate::certificate::CertificateView;
use crate::operation::format::{Json, NoContent};

crate::operations! {
    tag = "deployments";

    /// Lists the certificates that the cluster has obtained or orders for the hosts of deployments.
    ListCertificates: GET "/api/certificates" -> Json<Vec<CertificateView>> {
        role: Viewer,
    }

    /// Orders a new certificate for a host now, even if the last order has failed a moment ago.
    ///
    /// The answer comes when the request is stored. The certificate has the state `ordering` until the order ends.
    RenewCertificate: POST "/api/certificates/{host}/renew" -> NoContent {
        role: Administrator,
        path {
            /// The host name.
            host: String,
        }
    }
}
