# A minimal job with one task.   muster submit examples/hello.yaml --follow
name: hello
tasks:
  hello:
    run: echo "hello from attempt $MUSTER_ATTEMPT of job $MUSTER_JOB_ID on $MUSTER_WORKER"
