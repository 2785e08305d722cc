/** The suites of the domain on a Ceph cluster. */
import { onCeph } from "../services/onCeph.ts"
import { storeSuites } from "../services/storeSuites.ts"

onCeph("on Ceph", ({ address }) => storeSuites(address))
