// A numbered session.

"use strict";

const { Cancellation } = require("./cancellation.cjs");
const { NumberedClaim, FORCED_OUT, SESSION_ENDED } = require("./claim.cjs");
const { now, nowAtLeast } = require("./clock.cjs");
const { LostError } = require("./errors.cjs");
const { Lease } = require("./lease.cjs");
const { sleep } = require("./timer.cjs");
const { FAILOVER_TIME } = require("./transport.cjs");

/** @import { Answer, Hedge, Json, Transport } from "./transport.cjs" */

/** Renews itself until it is lost, closed, or has been idle for a lease. */
class Session {
  /** Closing it would skip the lock delay of a lost hold. */
  mustExpire = false;
  /** @type {Map<number, NumberedClaim>} */
  #claims = new Map();
  #ended = new Cancellation();
  #lastNumber = 0;
  #used = now();

  /** @param {Transport} transport @param {Answer} opened */
  constructor(transport, opened) {
    this.transport = transport;
    /** @type {string} */
    this.id = opened.body.session_id;
    this.lease = new Lease(opened, (cause) => {
      this.#claims.forEach((claim) => claim.end(cause));
      this.#ended.cancel(() => new LostError(cause)); // a renewal that is still connecting would keep the process alive
    });
    this.patience = transport.patience(this.lease.length);
    this.lease.keep((hedge) => this.#renew(hedge));
  }

  /** @param {Json} request */
  claim(request) {
    const claim = new NumberedClaim(this, request, ++this.#lastNumber);
    this.#claims.set(claim.number, claim);
    return claim;
  }

  /** @param {NumberedClaim} claim */
  forget(claim) {
    this.#claims.delete(claim.number);
    this.#used = nowAtLeast();
  }

  /** @param {Hedge} hedge */
  async #renew(hedge) {
    const { lease, transport, patience } = this;
    const request = () => {
      if (this.#claims.size === 0 && now() - this.#used > lease.length) lease.end("the session was idle");
      lease.check();
      return { session_id: this.id };
    };
    const answer = await transport.call("KeepAlive", request, {
      deadline: lease.expires,
      patience,
      hedge,
      cancellation: this.#ended,
      expect: ["SESSION"],
    });
    if (answer.reason) throw new LostError(SESSION_ENDED);
    for (const { name, number } of answer.body.lost ?? []) {
      // This precedes the extension of the lease, which does not cover them.
      const claim = this.#claims.get(Number(number));
      if (claim) claim.end(FORCED_OUT);
      else new NumberedClaim(this, { name }, Number(number)).abandon();
    }
    return answer;
  }

  /** Ends all claims. It gives their work some time to return, and frees no lock before that. */
  async close() {
    this.lease.end("the client was closed");
    for (const until = now() + FAILOVER_TIME; [...this.#claims.values()].some((claim) => claim.inUse); await sleep(10)) {
      if (now() >= until) return;
    }
    if (this.mustExpire) return;
    const options = { deadline: Math.min(now() + FAILOVER_TIME, this.lease.expires), patience: this.patience, expect: ["SESSION"] };
    await this.transport.call("CloseSession", () => ({ session_id: this.id }), options).catch(() => {}); // it expires instead
  }
}

exports.Session = Session;
