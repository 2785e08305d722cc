import { generousMillis } from "@weft/domain/test/timeouts"

/** Options of a server in a test that is not about overload. On a busy machine, the default would refuse its calls. */
export const longQueueTime = { maxQueueTime: generousMillis }
