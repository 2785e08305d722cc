import { patientMillis } from "@weft/domain/test/patience"

/** Options of a server in a test that is not about overload. On a busy machine, the default would refuse its calls. */
export const patient = { maxQueueTime: patientMillis }
