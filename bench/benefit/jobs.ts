/** Holds the bodies of the benchmark's job files. The ways to place a job differ only in the lines of `placement`. */
import { join } from "node:path";
import { taskBlock } from "../../test/harness/zoned-lab.js";

export const COPIES = 3;
const UPLOAD_BYTES = 5_000_000;

/** The lab finds its processes by their environment, which Redis would overwrite with a title. */
export function databaseJob(placement: string): string {
  return `${placement}
    update { min_healthy_time = "1s" }
    group "db" {
      service { name = "db" }
      ${taskBlock(["/usr/bin/redis-server", "--protected-mode", "no", "--save", "", "--set-proc-title", "no"])}
    }`;
}

export function apiJob(placement: string): string {
  const template = `template {
    data        = "{{ range service \\"db\\" }}{{ .NodeAddress }}{{ end }}"
    destination = "local/db"
    change_mode = "noop"
  }`;
  return `${placement}
    update { min_healthy_time = "2s" }
    group "api" {
      count = ${COPIES}
      migrate { min_healthy_time = "2s" }
      network {
        port "http" {}
      }
      ${taskBlock([process.execPath, join(import.meta.dirname, "api.js")], { cpu: 50, memory: 128, more: template })}
    }`;
}

export function uploadJob(placement: string, url: string): string {
  return `${placement}
    type = "batch"
    group "upload" {
      count = ${COPIES}
      ${taskBlock(["/bin/sh", "-c", `head -c ${UPLOAD_BYTES} /dev/zero | curl -fsS --noproxy '*' -T - ${url}`])}
    }`;
}
