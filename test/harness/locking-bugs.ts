import { Connection } from './connection.ts';

/** Two named clients that commit the faults that the doctor reports. */
export class CarelessClients {
  readonly billing: Connection;
  readonly mailer: Connection;

  constructor(clients: { readonly billing: Connection; readonly mailer: Connection }) {
    this.billing = clients.billing;
    this.mailer = clients.mailer;
  }

  /** @param setup commands that both clients send first, such as AUTH */
  static async open(port: number, ...setup: readonly string[][]): Promise<CarelessClients> {
    const open = async (name: string): Promise<Connection> => {
      const connection = await Connection.open(port);
      await connection.sendAll([...setup, ['CLIENT', 'SETNAME', name]]);
      return connection;
    };
    return new CarelessClients({ billing: await open('billing'), mailer: await open('mailer') });
  }

  /** `billing` deletes the locks after its leases have expired and `mailer` has acquired them. */
  async deleteLate(...keys: readonly string[]): Promise<void> {
    await this.#expire(keys);
    await this.mailer.sendAll(keys.map((key) => ['SET', key, mailerOwner, 'NX', 'PX', '600000']));
    await this.billing.sendAll(keys.map((key) => ['DEL', key]));
  }

  /** `billing` releases a lock after its lease has expired. No other client has held it since. */
  async releaseLate(key: string): Promise<void> {
    await this.#expire([key]);
    await this.billing.send('KUNLOCK', key, billingOwner);
  }

  close(): void {
    this.billing.close();
    this.mailer.close();
  }

  async #expire(keys: readonly string[]): Promise<void> {
    await this.billing.sendAll(keys.map((key) => ['SET', key, billingOwner, 'NX', 'PX', '20']));
    for (const key of keys) {
      while ((await this.mailer.send('EXISTS', key)) === 1) await new Promise(setImmediate);
    }
  }
}

const billingOwner = '5f81e935-8e3c-4e01-8bf6-38bebecb505d';
const mailerOwner = '05318f27-eb77-4a5b-b87e-5f930c2b776a';
