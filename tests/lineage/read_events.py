"""Reads a file of OpenLineage events with the models of the reference client.

Fails if an event or a facet has a field that its model lacks, lacks a required one, or names
another schema. Prints the names of the facets that it has read.
"""

import json
import sys
from pathlib import Path
from typing import Any

from openlineage.client import event_v2
from openlineage.client import facet_v2 as f
from openlineage.client.serde import Serde

Json = dict[str, Any]
seen: set[str] = set()


def parent(run: Json, job: Json, root: Json) -> Any:
    models = f.parent_run
    top = models.Root(
        run=models.RootRun(**root["run"]), job=models.RootJob(**root["job"])
    )
    return models.ParentRunFacet(run=models.Run(**run), job=models.Job(**job), root=top)


def dependencies(
    upstream: list[Json], downstream: list[Json], trigger_rule: str
) -> Any:
    models = f.job_dependencies_run
    up, down = (
        [models.JobDependency(job=models.JobIdentifier(**one["job"])) for one in jobs]
        for jobs in (upstream, downstream)
    )
    return models.JobDependenciesRunFacet(
        upstream=up, downstream=down, trigger_rule=trigger_rule
    )


MODELS: Json = {
    "parent": parent,
    "jobDependencies": dependencies,
    "nominalTime": f.nominal_time_run.NominalTimeRunFacet,
    "errorMessage": f.error_message_run.ErrorMessageRunFacet,
    "jobType": f.job_type_job.JobTypeJobFacet,
    "sourceCodeLocation": f.source_code_location_job.SourceCodeLocationJobFacet,
    "version": f.dataset_version_dataset.DatasetVersionDatasetFacet,
    "outputStatistics": f.output_statistics_output_dataset.OutputStatisticsOutputDatasetFacet,
    "tags": lambda tags: f.tags_run.TagsRunFacet(
        [f.tags_run.TagsRunFacetFields(**tag) for tag in tags]
    ),
    "executionParameters": lambda parameters: (
        f.execution_parameters_run.ExecutionParametersRunFacet(
            [f.execution_parameters_run.ExecutionParameter(**one) for one in parameters]
        )
    ),
    "schema": lambda fields: f.schema_dataset.SchemaDatasetFacet(
        [f.schema_dataset.SchemaDatasetFacetFields(**field) for field in fields]
    ),
}


def facets(written: Json) -> Json:
    models = {}
    for name, facet in written.items():
        seen.add(name)
        assert facet["_producer"].startswith("https://"), name
        fields = {key: value for key, value in facet.items() if not key.startswith("_")}
        model = f.RunFacet() if name.startswith("muster_") else MODELS[name](**fields)
        assert facet["_schemaURL"] == Serde.to_dict(model)["_schemaURL"], name
        models[name] = model
    return models


def with_facets(written: Json) -> Json:
    return {
        key: facets(value) if key.lower().endswith("facets") else value
        for key, value in written.items()
    }


def read(written: Json) -> None:
    event = event_v2.RunEvent(
        eventType=event_v2.RunState(written.pop("eventType")),
        eventTime=written.pop("eventTime"),
        producer=written.pop("producer"),
        run=event_v2.Run(**with_facets(written.pop("run"))),
        job=event_v2.Job(**with_facets(written.pop("job"))),
        inputs=[
            event_v2.InputDataset(**with_facets(one)) for one in written.pop("inputs")
        ],
        outputs=[
            event_v2.OutputDataset(**with_facets(one)) for one in written.pop("outputs")
        ],
    )
    assert written == {"schemaURL": Serde.to_dict(event)["schemaURL"]}, written


if __name__ == "__main__":
    for line in Path(sys.argv[1]).read_text().splitlines():
        read(json.loads(line))
    print(" ".join(sorted(seen)))
