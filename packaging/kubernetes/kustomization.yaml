# Copy this folder, fill in shardproxy.toml and the image, then: kubectl apply -k FOLDER
resources:
  - proxies.yaml

images:
  - name: shardproxy
    newName: shardproxy # where you have pushed the image of ../Containerfile
    newTag: CHANGE-ME # a version, so that all pods run the same one

# The configuration has passwords, so all of it is a Secret. The name of the Secret ends with a hash of its content:
# a change replaces the pods, one after the other. Add certificates here; the configuration names them without a folder.
secretGenerator:
  - name: shardproxy
    files:
      - shardproxy.toml
