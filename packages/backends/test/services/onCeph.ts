/** Registers tests that run on a Ceph cluster of their own, or says why they are skipped. */
import { afterAll, beforeAll } from "@effect/vitest"
import { type CephCluster, type Settings, startCeph, withoutCeph } from "./ceph.ts"
import { describeUnless } from "./describeUnless.ts"

export interface OnCeph {
  /** The cluster, while tests run. */
  readonly cluster: () => CephCluster
  /** Settings of a store that is empty, in that cluster. */
  readonly fresh: () => ReturnType<CephCluster["options"]>
  /** The address of a store that is empty, in that cluster. */
  readonly address: () => string
}

export const onCeph = (name: string, register: (on: OnCeph) => void, settings: Settings = {}): void => {
  describeUnless(withoutCeph(), name, () => {
    let cluster: CephCluster | undefined
    let names = 0
    beforeAll(async () => void (cluster = await startCeph(settings)))
    afterAll(() => cluster?.remove())
    register({
      cluster: () => cluster!,
      fresh: () => cluster!.options(`test ${++names}`),
      address: () => `${cluster!.address}?name=test${++names}`
    })
  })
}
