use crate::operation::format::{Json, NoContent};
use crate::{InstanceView, NewInstance, ServiceView};

crate::operations! {
    tag = "services";

    /// Lists all services with the number of their instances.
    ListServices: GET "/api/services" -> Json<Vec<ServiceView>> {
        role: Viewer,
    }

    /// Lists the instances of a service, healthy or not.
    ListInstances: GET "/api/services/{service}" -> Json<Vec<InstanceView>> {
        role: Viewer,
        path {
            /// The name of the service.
            service: String,
        }
    }

    /// Registers an instance that runs outside the cluster, until it is no longer renewed.
    RegisterInstance: PUT "/api/services/{service}/{id}" -> NoContent {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the service.
            service: String,
            /// The id of the instance.
            id: String,
        }
        required {
            /// How long the registration lasts after each renewal, in milliseconds: 1,000 to 86,400,000.
            ms: u64,
        }
        body {
            /// The address at which the instance serves, with its properties and its health check.
            instance: NewInstance as Json,
        }
    }

    /// Renews the registration of an instance.
    RenewInstance: POST "/api/services/{service}/{id}" -> NoContent {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the service.
            service: String,
            /// The id of the instance.
            id: String,
        }
    }

    /// Removes the registration of an instance at this node, no matter who made it.
    DeregisterInstance: DELETE "/api/services/{service}/{id}" -> NoContent {
        role: Operator,
        audit: Remote,
        path {
            /// The name of the service.
            service: String,
            /// The id of the instance.
            id: String,
        }
    }
}
