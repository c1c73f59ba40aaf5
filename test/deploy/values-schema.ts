import { assertNever } from '../../src/base/errors.ts';
import { chosenSettings, type Setting } from '../../src/config/config-table.ts';

/** The settings on which the chart's services, probes, volumes and jobs depend. */
export const flagsOfChart: readonly string[] = [
  ...['host', 'port', 'http-port', 'redlock-port', 'data'],
  ...['node-id', 'peers', 'peer-host', 'peer-port'],
  ...['requirepass', 'requirepass-file', 'cluster-secret-file'],
  ...['tls-port', 'tls-cluster', 'tls-cert-file', 'tls-key-file', 'tls-ca-cert-file'],
];

/** Returns the content of `values.schema.json`. The server's table supplies the settings. */
export function valuesSchema(): object {
  const yesOrNo = { type: 'boolean' };
  const name = matching('^([a-z0-9][a-z0-9.-]*)?$');
  const texts = { type: 'object', additionalProperties: { type: 'string' } };
  const objects = { type: 'array', items: { type: 'object' } };
  const rule = { enum: ['preferred', 'required'] };
  const size = matching('^([1-9][0-9]{2,}M|(0\\.)?[1-9][0-9.]*[GT])i?$');
  const quantities = {
    type: 'object',
    properties: { memory: size },
    additionalProperties: { type: ['string', 'number'], pattern: '^[0-9.]+([mkMGT]|[KMGT]i)?$' },
  };
  const settings = chosenSettings.filter(({ flag }) => !flagsOfChart.includes(flag));
  const values = {
    image: all({
      repository: matching('^([a-z0-9][a-zA-Z0-9._:/@-]*)?$'),
      // YAML would change a tag such as 1.10 or 0123456 if it could be a number.
      tag: matching('^([a-zA-Z0-9._-]+(@sha256:[0-9a-f]+)?)?$'),
      pullPolicy: { enum: ['', 'Always', 'IfNotPresent', 'Never'] },
      pullSecrets: { type: 'array', items: name },
    }),
    nodes: { enum: [1, 3, 5] },
    createCluster: yesOrNo,
    existingSecret: name,
    tls: all({ secret: name, required: yesOrNo }),
    settings: some(Object.fromEntries(settings.map((each) => [each.flag, schemaOf(each)]))),
    storage: all({ size, className: name }),
    resources: some({ requests: quantities, limits: quantities }),
    spread: all({ hosts: rule, zones: rule }),
    stopWaitSeconds: { type: 'integer', minimum: 0, maximum: 900 },
    podAnnotations: texts,
    nodeSelector: texts,
    tolerations: objects,
    priorityClassName: name,
    podSecurityContext: { type: 'object' },
    monitoring: all({ enabled: yesOrNo, labels: texts }),
    networkPolicy: all({ enabled: yesOrNo, clients: objects }),
    backups: all({
      claim: name,
      schedule: matching('^(@(hourly|daily|weekly|monthly|yearly)|\\S+( +\\S+){4})$'),
      keep: { type: 'integer', minimum: 1 },
    }),
  };
  const mayBeNull = [
    'resources',
    'podSecurityContext',
    'podAnnotations',
    'nodeSelector',
    'tolerations',
  ];
  return {
    $schema: 'http://json-schema.org/draft-07/schema#',
    $comment: 'Generated from test/deploy/values-schema.ts.',
    // A chart that includes this one passes these two.
    ...some({ ...values, global: { type: 'object' }, enabled: yesOrNo }),
    required: Object.keys(values).filter((key) => !mayBeNull.includes(key)),
  };
}

/** In Helm's YAML, `yes` and `no` without quotes are booleans. */
function schemaOf(setting: Setting): object {
  switch (setting.kind) {
    case 'text':
      return { type: ['string', 'number'], pattern: setting.pattern?.source };
    case 'integer':
      return numberOr(setting, setting.word ? `^([0-9]+|${setting.word})$` : '^-?[0-9]+$');
    case 'bytes':
      return numberOr(setting, '^[0-9]+[kKmMgG]?[bB]?$');
    case 'yes-no':
      return { enum: ['yes', 'no', true, false] };
    case 'choice':
      return {
        enum: [...setting.choices, ...(setting.choices.includes('no') ? [true, false] : [])],
      };
    case 'event-flags':
      return matching('^[Ag$lshzxeKEtmdn]*$');
    case 'patterns':
      return { type: ['string', 'array'], items: { type: 'string' } };
    default:
      return assertNever(setting);
  }
}

function numberOr({ min, max }: { min: number; max: number }, pattern: string): object {
  return { type: ['integer', 'string'], minimum: min, maximum: max, pattern };
}

function matching(pattern: string): object {
  return { type: 'string', pattern };
}

function some(properties: object): object {
  return { type: 'object', additionalProperties: false, properties };
}

function all(properties: object): object {
  return { ...some(properties), required: Object.keys(properties) };
}
